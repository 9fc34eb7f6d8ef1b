# Three nodes: kubectl apply -f kubernetes.yaml
# A StatefulSet gives its pods names that come again, so that orders by a node's name (drain, scale) have an end.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: callboard
spec:
  serviceName: callboard
  replicas: 3  # take this line out where KEDA scales them, or each apply sets it again
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: callboard
  template:
    metadata:
      labels:
        app: callboard
    spec:
      # 30 s of --stop-grace, 20 s for the last answers, the session's end and the actors, and a margin.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
      initContainers:
        # If somebody drained the pod before this one, of the same name, that order is taken back.
        - name: undrain
          image: myapp-node
          command: ["sh", "-c", "callboard drain \"$POD_NAME\" --off"]
          env: &environment
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: CALLBOARD_STORE
              valueFrom:
                secretKeyRef:
                  name: callboard
                  key: store
            - name: CALLBOARD_CLUSTER
              valueFrom:
                secretKeyRef:
                  name: callboard
                  key: cluster
                  optional: true  # the store's own
      containers:
        - name: node
          image: myapp-node
          args: ["node", "--app", "myapp.jobs", "--node-id", "$(POD_NAME)", "--queue", "default:4", "--child-memory-max-mb", "400", "--stop-grace", "30", "--log-format", "json", "--monitor", "0.0.0.0:9464"]
          env: *environment
          ports:
            - name: monitor
              containerPort: 9464
          startupProbe:
            httpGet: {path: /live, port: monitor}
            periodSeconds: 2
            failureThreshold: 60  # two minutes to reach the store; /live answers while the app is imported
          livenessProbe:
            httpGet: {path: /live, port: monitor}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /ready, port: monitor}
            timeoutSeconds: 5
          # No preStop that drains: SIGTERM does all of it, and that order would still hold where only the container is
          # restarted, as after a failed livenessProbe.
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
            limits:
              # Above the slots times --child-memory-max-mb, and 400 MiB for the node: a job that takes too much fails
              # alone. At this limit, Kubernetes from 1.28 on kills the whole container, with all jobs that run in it.
              memory: 2Gi
---
# For who asks the nodes from outside, as examples/monitoring/keda.yaml does. Nodes need none to find each other.
apiVersion: v1
kind: Service
metadata:
  name: callboard
spec:
  clusterIP: None
  selector:
    app: callboard
  ports:
    - name: monitor
      port: 9464
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: callboard
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: callboard
