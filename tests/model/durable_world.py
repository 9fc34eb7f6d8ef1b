"""All that surrounds the jobs of one program: their effects, the senders of their events, and the operator."""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from contextvars import Context
from typing import NamedTuple

from durable_jobs import DEFINITIONS, TIMEOUTS_S, definition_name
from durable_model import OPERATIONS, RESTARTS
from durable_programs import FOLLOWER, LEFT, OPERATOR, SPARED, STOPPED, Job, Point, Race, parts_of
from durable_source import function_of

import callboard
from callboard.core.errors import Conflict
from callboard.core.kv.values import ByIds

ASLEEP = ("delayed", "waiting")
ENDED = ("completed", "failed", "cancelled", "gone")
UNMODELLED_WARNINGS = {"step_skipped"}


class Question(NamedTuple):
    point: Point
    event: str
    to_root: bool = False


class World:
    """A subclass runs the jobs. Of the model it uses only the cues, which say what to wait for."""

    def __init__(self, model, client, name, queue_name):
        self.model, self.program, self.client, self.queue = model, model.program, client, client.queue
        self.name, self.queue_name = name, queue_name
        self.code = {
            part.name: part for part in parts_of((self.program, self.program.reuser, FOLLOWER)) if isinstance(part, Job)
        }
        self.ties = {part.name for part in parts_of(self.program) if isinstance(part, Race) and part.both_complete}
        self.effects, self.log, self.operations, self.errors = defaultdict(list), [], [], []
        self.ids, self.questions, self.reached, self.sent = {}, {}, set(), set()
        self.ids_before_restart = {}

    def wait_until(self, condition, what):
        """Let the other jobs and the leader work until the condition holds."""
        raise NotImplementedError

    def timeout_s(self, _label):
        return TIMEOUTS_S[-1]

    def status(self, label):
        state = self.queue.store.job_states([job_id := self.ids.get(label, "unknown")]).get(job_id)
        is_gone = state is None or state.name == "FORGOTTEN" or (label == "main" and "reuser" in self.ids)
        if (
            not is_gone
            and state.name == "FAILED"
            and self.queue.store.read_entries([ByIds("refused", [job_id])]).entries[0]
        ):
            return "refused"
        return "gone" if is_gone else state.name.lower()

    # Calls of the jobs

    def begin(self, label, job_id, function):
        self.ids[label] = job_id
        self.go_on(label)
        for slow in [one for one in list(self.questions) if one.rpartition("/")[0] == label and one.endswith(" slow")]:
            race = slow.removesuffix(" slow")
            if race.rpartition("/")[2].partition(".")[0] in self.ties and self.status(f"{race} fast") == "completed":
                self.finish_loser(slow)
        return function_of(self.program, self.code[function]), self.code[function].hook

    def finish_loser(self, label):
        self.send(self.questions.pop(label))
        self.wait_until(lambda: self.status(label) in ENDED, f"{label} ends")

    def definition(self, _, function, label):
        code = self.code[function]
        return definition_name(code.is_async, code.compensate_on, self.timeout_s(label))

    def effect(self, label, name):
        self.go_on(label)
        self.log.append((label, len(self.effects[label])))
        self.effects[label].append(name)
        return self.count(label, name)

    def has_stopped(self, label, step):
        self.effect(label + STOPPED, step)

    def log_error(self, label, error):
        self.errors.append(f"{label} raised {error}")

    def count(self, label, name):
        return self.effects[label].count(name)

    def go_on(self, label):
        self.questions.pop(label, None)

    def ask(self, label, phase, name, event, is_early=False, to_root=False):  # noqa: FBT002 - they come as a list
        question = Question(Point(label, phase, name), event, to_root)
        is_new = (self.ids[label], question.point) not in self.sent
        if is_new or phase == "asleep in":
            self.questions[label] = question
        if is_early and is_new:
            self.send(question)

    def has_passed(self, label, gate):
        return (self.ids[label], Point(label, "gate", gate)) in self.sent

    def is_disturbed(self, label, phase, name):
        return bool(self.program.actions_at(Point(label, phase, name)))

    def sleeps_until_disturbed(self, label, name):
        point = Point(label, "asleep in", name)
        if is_due := point in self.model.cues and point not in self.reached:
            self.questions[label] = Question(point, "")
        return is_due

    def is_stopped_at(self, label, phase, name):
        point = Point(label, phase, name)
        cue = self.model.cues.get(point)
        return bool(cue and cue.stops_job) and point not in self.reached

    def reach(self, label, phase, name=""):
        """Carry out the disturbances of a point, once. Return what becomes of the job's run."""
        point = Point(label, phase, name)
        if point in self.reached or (cue := self.model.cues.get(point)) is None:
            return ""
        self.reached.add(point)
        actions = self.program.actions_at(point)
        if operations := [action for action in actions if action in OPERATIONS + RESTARTS]:
            if phase not in ("pushed", "ended", "refused"):
                self.wait_until(lambda: self.has_caught_up(label, cue), f"all is done that precedes {point}")
            self.operate_all(operations, point)
        return "crash" if "crash" in actions else "stop" * cue.stops_job

    def has_caught_up(self, label, cue):
        return (
            all(len(self.effects[one]) >= count for one, count in cue.effects.items())
            and all(self.status(one) in ENDED for one in cue.ended)
            and self.ancestors_rest(label)
        )

    def ancestors_rest(self, label):
        return all(self.status(one) in ASLEEP + ENDED for one in list(self.ids) if label.startswith(f"{one}/"))

    # The operator, and the senders

    def push(self, label, job_id, queue_name, **options):
        job = DEFINITIONS[self.definition("", label, label)].bind(self.name, label, label)
        self.queue.push(job, id=job_id, queue=queue_name, serial=self.name if self.program.serial else None, **options)

    @property
    def unique(self):
        return callboard.Unique(self.name, replace=True) if self.program.replaces else None

    def replace(self):
        """Push a newer job that never runs, and not as the job within which the operator acts."""
        job = DEFINITIONS[self.definition("", "main", "main")].bind(self.name, "newer", "main")
        if self.unique:
            self.queue.cancel(Context().run(self.queue.later, 86_400, job, queue=SPARED, unique=self.unique))

    def start(self):
        self.ids["main"] = self.name
        self.push("main", self.name, self.queue_name, unique=self.unique)
        if self.program.serial:
            self.push("follower", f"{self.name}-follower", SPARED)
        self.reach("main", "pushed")

    def operate_all(self, actions, point):
        for action in actions:
            self.operate(action, point.job)

    def operate(self, action, label):
        match action:
            case "cancel" | "cancel main" if self.unique and (label == "main" or action == "cancel main"):
                self.replace()
            case "cancel" | "cancel main":
                self.queue.cancel(self.ids[label if action == "cancel" else "main"])
            case "purge":
                self.client.purge(self.queue_name)
            case "prune":
                self.queue.store.prune_finished()
            case "retry":
                self.retry(label)
            case "fork" | "rerun":
                self.restart(action, *self.model.restarted)
            case "reuse id":
                if self.status("main") == "failed":
                    self.queue.failed.forget(self.name)
                with suppress(Conflict):  # the model says whether the id is free
                    self.push("reuser", self.name, SPARED)

    def retry(self, label):
        if self.status(label) == "refused":
            self.queue.failed.retry(self.ids[label])
            return
        self.replace()
        try:
            self.queue.failed.retry(self.name)
            self.operations.append("retried")
        except Conflict:
            self.operations.append("retry refused")

    def restart(self, action, step, kept):
        self.ids_before_restart = dict(self.ids)
        new_id, own = self.name + "-fork" * (action == "fork"), {one for one in self.sent if one[0] == self.name}
        self.sent = (self.sent - own) | {
            (new_id, point) for _, point in own if "pause " * (point.phase == "asleep before") + point.name in kept
        }
        try:
            getattr(self.queue, action)(self.name, step, **{"id": new_id} if action == "fork" else {})
            self.operations.append(action)
        except Conflict:
            self.operations.append(f"{action} refused")

    def send(self, question):
        label, _, name = question.point
        self.sent.add((self.ids[label], question.point))
        if question.event.startswith("messages "):
            with suppress(callboard.NotFound):
                for number in range(int(question.event.split()[1])):
                    self.queue.post(self.ids[label], f"{name} {number}")
            return
        root = label.partition("/")[0]
        to_root = [(root, question.event)] * (question.to_root and self.status(root) not in ENDED)
        for to, event in (*to_root, (label, question.event), (label, f"other {name}")):
            with suppress(callboard.NotFound):
                if self.queue.send(self.ids[to], event, f"for {label} {name}"):
                    return

    def answer(self):
        """Disturb and answer a job that sleeps for that. Return False if there is none."""
        for label, question in list(self.questions.items()):
            if self.is_due(label, question) and self.questions.get(label) is question:
                self.go_on(label)
                if self.reach(*question.point) != "stop" and question.event:
                    self.send(question)
                return True
        return any(map(self.end_refusal, list(self.ids)))

    def end_refusal(self, label):
        if self.status(label) != "refused":
            return False
        if (point := Point(label, "refused")) in self.model.cues and point not in self.reached:
            self.reach(*point)
            return True
        is_expected = len(self.effects[label + OPERATOR]) < len(self.model.effects.get(label + OPERATOR, ()))
        if is_expected or label not in self.model.may_be_refused:
            self.effect(label + OPERATOR, "cancel")
        self.queue.cancel(self.ids[label])
        return True

    def is_due(self, label, question):
        if question.point.name == "start":
            slow = self.questions.get(label.removesuffix("fast") + "slow")
            if not (
                slow
                and slow.point.name == "finish"
                and self.status(slow.point.job) in ASLEEP
                and self.ancestors_rest(label)
            ):
                return False
        return question.point.name != "finish" and self.status(label) in ASLEEP

    # The comparison

    def rows(self):
        raise NotImplementedError

    def differences(self, model):
        """Return a line for each way in which the engine's outcome is not the model's."""
        pairs = [
            (f"effects of {label}", model.effects.get(label, []), self.effects.get(label, []))
            for label in sorted({*model.effects, *self.effects})
        ]
        pairs += [
            ("operator's retries and restarts", model.operations, self.operations),
            ("committed rows", sorted(model.rows), sorted(self.rows())),
            ("state", model.state, self.queue.state(self.name)),
        ]
        for job in model.jobs.values():
            pairs += self.compare_job(job)
        lines = [
            f"{what}:\n    model:  {expected}\n    engine: {found}"
            for what, expected, found in pairs
            if expected != found
        ] or list(self.out_of_order(model))
        return lines and lines + self.errors

    def differences_after_retry_of_all(self, model):
        """Retry all failed jobs after a fork, and compare which stay failed. Nothing runs after this."""
        if "fork" not in model.operations:
            return []
        labels = {job_id: f"{label} of the fork" for label, job_id in self.ids.items()}
        labels |= {job_id: label for label, job_id in self.ids_before_restart.items()}
        if any(job.undone for job in model.jobs.values()):  # E7: it stays failed, and so may its family
            labels = {job_id: label for job_id, label in labels.items() if label in model.stay_failed}
        self.queue.failed.retry_all()
        states = self.queue.store.job_states(list(labels))
        found = sorted(labels[job_id] for job_id, state in states.items() if state.name == "FAILED")
        expected = sorted(model.stay_failed)
        return [f"failed after a retry of all:\n    model:  {expected}\n    engine: {found}"] * (expected != found)

    def out_of_order(self, model):
        at = {entry: index for index, entry in enumerate(list(self.log))}
        for first, count, later, index in model.order:
            if at.get((first, count - 1), -1) > at.get((later, index), len(at)):
                early, late = self.effects[later][index], self.effects[first][count - 1]
                yield f"{later} did {early!r} before {first} did {late!r}"

    def compare_job(self, job):
        status, actions = self.status(job.label), {one.action for one in self.program.disturbances}
        may_be_pruned = "prune" in actions and job.state != "failed"
        may_be_unknown = job.parent and job.state == "cancelled"  # only a child's first run shows its id
        if status == "gone" and (may_be_pruned or may_be_unknown):
            return []
        if job.parent and (job.state, status) == ("gone", "cancelled"):  # the leader was faster than the purge
            return []
        if status != job.state or status == "gone":
            return [(f"end of {job.label}", job.state, status)]
        view = self.queue.job(self.ids[job.label])
        warnings = {warning.code for warning in view.warnings} - UNMODELLED_WARNINGS
        if "crash" in actions and status != "completed":  # these are logged at once, and stored with the next write
            warnings |= job.warnings & {"step_options_ignored", "arguments_changed"}
        pairs = [(f"warnings of {job.label}", job.warnings, warnings)]
        if self.program.publishes:
            pairs.append((f"value of {job.label}", *map(with_stops_alike, (job.published, self.value(view.id)))))
        if status == "cancelled":
            pairs.append((f"{job.label} was replaced", job.is_replaced, view.error_kind == "Replaced"))
        if status == "completed" and job.left_child:
            children = [one.state for one in self.queue.children(view.id) if one.name == LEFT]
            pairs.append(
                ("the left child goes on", [job.left_child == "live"], [state not in ENDED for state in children[-1:]])
            )
        if status == "completed":
            pairs += [
                (f"result of {job.label}", job.result, view.result),
                (f"messages left for {job.label}", job.inbox, self.queue.inbox(view.id).messages),
                (f"stream of {job.label}", [value for _, value in job.stream], self.stream(view.id)),
            ]
        return pairs

    def value(self, job_id):
        with suppress(callboard.JobFailed, callboard.NotFound):
            return self.queue.query(job_id, "at", timeout=0)

    def stream(self, job_id):
        pieces = []
        for piece in self.queue.stream(job_id, timeout=0):
            pieces = [one for one in pieces if one.step != piece.step] if piece.rollback else [*pieces, piece]
        return [piece.value for piece in pieces]


def with_stops_alike(published):
    """The class of a caught stop depends on the executor."""
    return published and [
        "stop" if one in ("CancelledError", "Snooze", "TimeLimitExceeded") else one for one in published
    ]
