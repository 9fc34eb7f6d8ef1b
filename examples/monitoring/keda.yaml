# KEDA starts and ends nodes by how many jobs could run now. The Service is in examples/deployment/kubernetes.yaml.
# It asks the nodes, so one stays. To scale to zero, ask `callboard web --monitor` instead: see docs/production/clusters.md.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: callboard
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: callboard
  minReplicaCount: 1
  maxReplicaCount: 20
  triggers:
    - type: metrics-api
      metadata:
        # KEDA asks from its own namespace, so this names the nodes': put in yours for the `default` before `.svc`.
        url: http://callboard.default.svc:9464/scale?queue=default
        valueLocation: jobs
        targetValue: "4"  # the slots of one node
