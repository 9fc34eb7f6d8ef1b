"""The rules of docs/internals/durable.md as an interpreter. It imports nothing of callboard.

It has no store, no clock and no leader. A sleep passes in place, and a child is a call. Comments name the rules.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import count as counter
from itertools import product
from typing import NamedTuple

import durable_programs as programs
from durable_programs import FOLLOWER, JOB_ATTEMPTS, LEFT, OPERATOR, ROUNDS, STOPPED, Point, Step

OPERATIONS = ("cancel", "cancel main", "purge", "prune", "retry", "reuse id")
RUNNING = ("crash", "timeout", *OPERATIONS)
RESTARTS = ("fork", "rerun")


class Cue(NamedTuple):
    """What has happened before a disturbance. A real cluster waits for that, so that the outcome is determined."""

    effects: dict[str, int]
    ended: list[str]
    stops_job: bool
    cancelled: list[str]  # by the disturbance; a cancel takes time to reach descendants


@dataclass
class Error(Exception):
    kind: str
    call: str = ""  # the step or child that raised it
    permanent: bool = False
    cause: str = ""  # for StepFailed and JobFailed, the class of the step's or child's own error

    @property
    def own_class(self):
        if self.kind in ("StepFailed", "JobFailed"):
            return self.cause
        return "DeclinedError" if self.kind.startswith("Declined") else self.kind


class Stop(BaseException):
    """A cancel, timeout or snooze on its way through the job's code. `except Exception` does not see it."""


class Abort(BaseException):
    """The run ends here, and none of its code sees that. The argument says why."""


@dataclass
class Event:
    name: str
    value: str = ""  # empty: a timeout has closed it
    number: int = 0
    taker: Record | None = None


@dataclass
class Run:
    state: dict
    seen: list = field(default_factory=list)
    names: set = field(default_factory=set)
    received: set = field(default_factory=set)
    caught: dict = field(default_factory=dict)  # errors that are not stored yet
    published: list | None = None  # likewise
    has_returned: bool = False
    emitted: int = 0
    cleanups: int = 0
    stop: str = ""
    refused: bool = False
    unawaited: bool = False
    has_direct_call: bool = False
    has_calls: bool = False
    progressed: bool = False
    has_thread: bool = False
    error_class: str = ""  # of the error that has ended it


class Record:
    """All that outlasts the runs of a job."""

    def __init__(self, label, code, parent=None, *, bound=False, role=""):
        self.label, self.code, self.parent, self.bound, self.role = label, code, parent, bound, role
        self.family = [self, *(parent.family if parent else ())]
        self.state, self.result, self.attempts, self.run = "live", None, 0, Run({})
        self.results, self.errors, self.step_attempts, self.waits, self.sent = {}, {}, Counter(), [], set()
        self.children, self.compensations, self.mailbox, self.stream, self.warnings = {}, {}, {}, [], set()
        self.before, self.earlier_compensations = {}, set()  # `before`: the names stored before each step
        self.inbox, self.takes = [], []
        self.has_saved = self.undone = self.retried = self.is_first = self.is_released = False
        self.published, self.is_replaced, self.left_child = None, False, ""
        self.attempt, self.last_wait = 1, ""
        self.ending = [label, label + STOPPED]  # the jobs that its ending has waited for or run

    @property
    def has_bound_children(self):
        return any(child.bound and not child.is_released for child in self.children.values())

    @property
    def has_work_at_stake(self):
        bound = [child for child in self.children.values() if child.bound and not child.is_released]
        return bool(self.compensations) or any(
            child.state == "live" or (child.state == "completed" and child.has_work_at_stake) for child in bound
        )

    def stops(self, child):  # E2
        return child.bound or bool(self.compensations)

    @property
    def has_undo(self):
        return bool(self.compensations) or any(child.bound and child.has_undo for child in self.children.values())


class Model:
    """The outcome of a program.

    Attributes:
        effects: What each job did, in order.
        order: (job, n, other, m): the job's first n effects come before the other's effect with index m.
        points: The points that were reached, each with the disturbances whose outcome is determined there.
        restarts: The forks and reruns that can be a program's last disturbance, each with its point.
        may_be_refused: The refused jobs without a parent or compensations. Whether they wait for a cancel is open.
        restarted: The step that one started from, and the names that it kept.
        stay_failed: The failed jobs whose work a fork has taken over, by their labels before it.
    """

    def __init__(self, program):
        self.program, self.jobs, self.numbers = program, {}, counter()
        self.effects, self.order, self.rows, self.state = defaultdict(list), [], [], {}
        self.points, self.cues, self.operations = {}, {}, []
        self.restarts, self.restarted, self.may_be_refused = [], None, set()
        self.after_rollbacks = []  # points at which only a lost write can disturb a job
        self.stay_failed = []
        self.reused = self.races_on_retry = self.has_race = self.ended_before_child = False
        self.main = self.push("main", program.main)
        follower = self.push("follower", FOLLOWER) if program.serial else None
        self.point(self.main, "pushed", "", OPERATIONS)
        self.execute(self.main)
        if not self.ended_before_child:
            self.point(self.main, "ended", "", OPERATIONS)
        self.settle(self.main)
        if follower:  # E5
            keeps_turn = self.main.state != "completed"
            self.after(self.main.ending if keeps_turn else ["main"], "follower")
            self.execute(follower)
        self.point(self.main, "settled", "", OPERATIONS)
        if self.main.state == "live":
            self.execute(self.main)
            self.settle(self.main)
        if self.reused:  # E6
            self.after(self.main.ending, "reuser")
            self.execute(reuser := self.push("reuser", program.reuser))
            self.settle(reuser)

    @property
    def is_determined(self):
        """True if each disturbance was reached, and has only one right outcome."""
        return not self.has_race and all(point in self.cues for _, point in self.program.disturbances)

    def push(self, label, code, parent=None, **options):
        self.jobs[label] = Record(label, code, parent, **options)
        return self.jobs[label]

    def effect(self, job, name):
        """Do something outside the engine, and return how often the job has done that."""
        self.effects[job.label].append(name)
        return self.effects[job.label].count(name)

    def after(self, labels, later):
        self.order += [(label, len(self.effects[label]), later, len(self.effects[later])) for label in labels]

    # Disturbances

    def point(self, job, phase, name="", actions=RUNNING):
        point = Point(job.label, phase, name)
        if point in self.points:
            return
        self.points[point] = self.determined(job, phase, actions)
        effects = {label: len(done) for label, done in self.effects.items()}
        ended = [label for label, one in self.jobs.items() if one.state != "live" and one is not job]
        was_live, chosen = job.state == "live", self.program.actions_at(point)
        self.restarts += [(action, point) for action in RESTARTS if self.may_restart(action, job, point)]
        if chosen and (chosen[0], point) in self.restarts:
            self.cues[point] = Cue(effects, ended, was_live, [])
            self.restart(chosen[0], job)
            return
        for action in chosen:
            if action not in (*self.points[point], "lose"):
                return
            self.operate(
                "resume" if (phase, action) == ("refused", "retry") else action, job, is_running="crash" in actions
            )
            more = action in OPERATIONS and phase != "refused" and (job.state == "live" or "crash" not in actions)
            self.points[point] = self.determined(job, phase, actions) if more else []
        stops = "timeout" in chosen or (was_live and job.state != "live")
        if chosen:
            cancelled = [one.label for one in job.family[1:] if one.state == "cancelled"]
            self.cues[point] = Cue(effects, ended, stops, cancelled)
        if "crash" in chosen or "lose" in chosen:
            raise Abort(chosen[-1])
        if stops and "crash" in actions:
            job.run.stop = "timeout"
            raise Stop if job.code.is_async or phase == "in" else Error("TimeLimitExceeded")

    def determined(self, job, phase, actions):
        """Leave out the disturbances that would race with another job, or with the leader."""
        main, is_undo = self.main, job.role == "compensation"
        if job.run.stop or (job.state != "live" and "crash" in actions):
            return [action for action in actions if action == "crash" and not job.run.has_thread]
        has_orphan = any(one.state == "live" != one.parent.state for one in self.jobs.values() if one.parent)
        is_beside_others = job.code is FOLLOWER or job.role == "released" or (is_undo and main.state == "live")
        if self.reused or has_orphan or is_beside_others:
            return [action for action in actions if action not in OPERATIONS or action == "prune"]
        if phase == "refused":
            return list(actions)
        possible = {
            "cancel": not is_undo and job.state == "live",
            "cancel main": job is not main and main.state == "live",
            "retry": main.state == "failed"
            and not self.races_on_retry
            and (phase == "settled" or (is_undo and main.undone)),
            "reuse id": main.state != "live",
            "purge": LEFT not in main.waits,
        }
        return [action for action in actions if possible.get(action, True)]

    def operate(self, action, job, *, is_running):
        main = self.main
        match action:
            case "cancel" | "cancel main":
                self.cancel(job if action == "cancel" else main)
                main.is_replaced |= self.program.replaces and main.state == "cancelled"  # N1
            case "purge":
                self.purge(job if is_running else None)
            case "retry":  # E7
                main.is_replaced = self.program.replaces  # N2
                self.operations.append("retry refused" if main.undone or main.is_replaced else "retried")
                if self.operations[-1] == "retried":
                    self.retry(main)
            case "resume":  # E8
                self.retry(job)
            case "reuse id":  # the operator forgets a failed job first. Any other id that is known makes no job.
                if main.state in ("failed", "gone"):
                    main.state, self.reused = "gone", True
        for one in self.jobs.values():  # events go with their job's record
            if one.state == "gone" or (action == "prune" and one.state == "cancelled"):
                one.mailbox.clear()

    def purge(self, running):  # E4: it spares compensations. The follower has another queue.
        for job in [job for job in self.jobs.values() if job.state == "live" and self.main in job.family]:
            if job is not running:
                job.state = "gone"
            elif job.parent and job.parent.stops(job):
                job.state = "cancelled"

    def cancel(self, job):
        if job.state == "live":
            job.state = "cancelled"
            for child in job.children.values():
                if job.stops(child):
                    self.cancel(child)

    def retry(self, job):
        job.state, job.attempts, job.attempt, job.run = "live", 0, 1, Run({})
        job.step_attempts.clear()
        for child in job.children.values():
            child.retried = True

    # Fork and rerun

    def may_restart(self, action, job, point):
        if job is not self.main or not job.before or "purge" not in self.points[point] or self.races_on_retry:
            return False
        if point.phase == "settled":
            return job.state != "gone" and "prune" not in dict(self.program.disturbances)
        return action == "rerun" and point.phase.startswith("asleep")

    def restart(self, action, job):
        step = list(job.before)[len(self.effects[job.label]) % len(job.before)]
        kept, was_live = job.before[step], job.state == "live"
        kept = kept | {name for at, name in enumerate(job.takes) if any(map(job.results.get, job.takes[at:]))}  # I2
        self.restarted = step, kept
        if job.undone or job.has_saved or (action == "rerun" and job.state not in ("live", "failed")):  # F4
            self.operations.append(f"{action} refused")
            return
        self.operations.append(action)
        if action == "fork":
            self.stay_failed = self.taken_over(job, kept)
        self.rewind(job, kept)
        if action == "fork":  # F2
            job.inbox = []
            job.mailbox = {name: event for name, event in job.mailbox.items() if name in job.waits}
            job.stream, job.compensations, job.children = [], {}, {}
        else:  # F3
            job.earlier_compensations = job.compensations.keys() - kept
        if was_live:
            raise Abort("rerun")
        self.retry(job)

    def taken_over(self, job, kept):  # F5
        outcomes = kept & {*job.results, *job.errors}  # F1: a child without one starts again. A race has one for both.
        again = [child for name, child in job.children.items() if re.sub(r" (slow|fast)$", "", name) not in outcomes]
        return [
            one.label
            for one in self.jobs.values()
            if one.state == "failed" and (one is job or any(child in one.family for child in again))
        ]

    def rewind(self, job, kept):  # F1
        job.published = None  # P3
        job.mailbox = {
            name: event
            for name, event in job.mailbox.items()
            if name in kept
            or not (name in job.waits or (event.taker not in (None, job) and job.children.keys() - kept))
        }
        job.results = {name: value for name, value in job.results.items() if name in kept}
        job.errors = {name: error for name, error in job.errors.items() if name in kept}
        job.children = {name if name in kept else f"earlier {name}": child for name, child in job.children.items()}
        job.waits, job.sent = [name for name in job.waits if name in kept], job.sent & kept
        job.last_wait = job.last_wait if job.last_wait in kept else ""
        job.stream = [(step, value) for step, value in job.stream if not step or step in kept]
        job.step_attempts.clear()

    # A job's runs, and its end

    def execute(self, job):
        """Run a job until it has ended, or waits as the slow child of a race."""
        while job.state == "live":
            job.run = run = Run(dict(self.state))
            self.after([job.label + STOPPED], job.label)
            try:
                outcome = self.run_once(job, run)
            except Abort as abort:
                (outcome,) = abort.args
            if job.state != "live" or outcome == "parked":
                return
            if outcome in ("error", "crash", "timeout"):  # R4
                job.attempts += 1
                job.attempt += 1
            if outcome == "permanent" or job.attempts >= JOB_ATTEMPTS:
                job.state = "failed"
                is_killed = outcome in ("crash", "timeout") or run.stop
                may_be_held = job.code.compensate_on or job.has_work_at_stake or (is_killed and job.has_bound_children)
                may_be_held = may_be_held or LEFT in job.waits  # that child is bound too, and never ends
                is_unnamed = may_be_held and run.error_class != (job.code.compensate_on or "PermanentError")  # E10
                if ((outcome == "permanent" and run.refused) or is_unnamed) and not job.undone:
                    self.await_operator(job)
            elif outcome == "returned":  # E1
                job.has_saved = run.state != self.state
                job.state, job.result, self.state = "completed", run.seen, run.state
                self.leave_child(job)

    def leave_child(self, job):  # E9
        if LEFT in job.waits and self.program.leaves == "cancel_always":
            job.left_child = "cancelled"
        elif LEFT in job.waits:
            job.left_child = "live"
            job.warnings.add("child_outlives_parent")

    def await_operator(self, job):  # E8: the operator retries the job, or else cancels it
        if not (job.parent or job.compensations or job.has_bound_children):
            self.may_be_refused.add(job.label)
            return
        self.point(job, "refused", "", ["prune", "retry"] if not self.races_on_retry else ["prune"])
        if job.state == "failed":
            self.effects[job.label + OPERATOR].append("cancel")
            job.ending.append(job.label + OPERATOR)
            if job.parent and job.parent.state == "live" and job.role != "released":
                self.after([job.label + OPERATOR], job.parent.label)

    def is_final(self, job, error):  # R3
        if error.kind != "JobFailed":
            return error.permanent
        return not {job.attempt - 1, job.attempt} & set(map(int, re.findall(r"\d+", error.call)))

    def run_once(self, job, run):
        del job.stream[max((at + 1 for at, (step, _) in enumerate(job.stream) if step), default=0) :]  # V4
        try:
            self.function(job, run)
        except (Error, Stop) as error:
            self.credit_progress(job)
            is_stop = isinstance(error, Stop) or error.kind == "TimeLimitExceeded"
            self.forget(job, error)
            if not (run.refused or run.has_returned):  # P2
                job.published = run.published or job.published
            self.point(job, "raised", str(self.effects[job.label].count("hook rolls back") + 1), ["crash"])
            run.error_class = "" if is_stop or run.stop else error.own_class
            self.after_rollback(job, self.effect(job, "hook rolls back"))
            if run.refused or (not is_stop and self.is_final(job, error)):
                return "permanent"
            return run.stop if is_stop else "error"
        count = self.effect(job, f"hook commits {run.seen}")
        try:
            self.point(job, "returned", str(count))
        except Error, Stop:
            self.credit_progress(job)
            return run.stop
        if job.code.hook == "fails" and count == 1:
            return "error"
        self.store_values(job)
        return run.stop or "returned"

    def after_rollback(self, job, count):
        """Lose the node while it stores the classes of an error, if the program says so."""
        self.after_rollbacks.append(point := Point(job.label, "rolled back", str(count)))
        if "lose" in self.program.actions_at(point):
            raise Abort("lose")

    def forget(self, job, error):  # R2: also an error whose handler raises before it begins another call
        ended = [error]
        while error := error.__context__:
            ended += [one for one in job.run.caught.values() if one is error]
        for one in [one for one in ended if isinstance(one, Error)]:
            job.errors.pop(one.call, None)
            if one.kind == "StepFailed":
                del job.step_attempts[one.call]

    def credit_progress(self, job):  # R4
        if job.run.stop == "timeout" and job.run.progressed:
            job.attempts = 0

    def function(self, job, run):
        if job.role == "fast":
            self.begin_wait(job, "start")
        self.block(job, job.code.body, "")
        if self.program.leaves and job.code is self.program.main and job.code.is_async:
            self.begin_wait(job, LEFT)
        if job.role in ("slow", "released"):
            self.begin_wait(job, "finish")
            if job.role == "slow":
                raise Abort("parked")
        run.has_returned = True
        if run.refused or (run.unawaited and not run.stop):  # W2
            self.refuse(job)
        if run.stop:  # S1
            raise Stop

    def settle(self, job, *, even_if_completed=False):
        """End a job that has not completed: its children, then its compensations."""
        if job.state == "live" or (job.state == "completed" and not even_if_completed):
            return
        children = list(job.children.values())
        for child in children:  # E2
            child.is_released = True
            if job.stops(child) and child.state == "live":
                self.cancel(child)
                self.settle(child)
            if job.stops(child) or child.label in job.ending:
                job.ending += child.ending
        for child in reversed(children):  # E3
            if child.bound and child.state == "completed" and not child.undone:
                child.ending += job.ending
                job.undone |= child.has_undo
                self.settle(child, even_if_completed=True)
                job.ending += child.ending
        while job.compensations:  # E4
            name, statement = job.compensations.popitem()
            undo, job.undone = self.push(f"{job.label}/{name}", statement.job, role="compensation"), True
            self.after(set(job.ending), undo.label)
            self.execute(undo)
            job.ending.append(undo.label)

    # Statements

    def block(self, job, statements, suffix):
        for statement in statements:
            name = statement.name + suffix
            if self.program.publishes:
                job.run.published = [name, *job.run.seen]
            pause = Point(job.label, "asleep before", name)
            if self.program.actions_at(pause):
                self.sleep(job, f"pause {name}", pause.phase, name, ("wake", *OPERATIONS))
            elif not (job.run.cleanups or job.run.stop or job.run.refused):
                self.points.setdefault(pause, self.determined(job, pause.phase, ("wake", *OPERATIONS)))
                self.restarts += [("rerun", pause)] * self.may_restart("rerun", job, pause)
            self.point(job, "before", name)
            if hasattr(statement, "body"):
                self.compound(job, statement, suffix)
            elif (value := STATEMENTS[type(statement)](self, job, statement, name)) is not None:
                job.run.seen.append(value)

    def compound(self, job, statement, suffix):
        match statement:
            case programs.Loop():
                for one in ROUNDS:
                    self.block(job, statement.body, one)
            case programs.Except():
                try:
                    self.block(job, statement.body, suffix)
                except (Error, Stop) as error:
                    if isinstance(error, Stop) and not statement.catches_stop:  # S1
                        raise
                    self.catch(job, error)
                    self.block(job, statement.handler, suffix)
            case programs.Finally():
                try:
                    self.block(job, statement.body, suffix)
                except Error, Stop:
                    self.clean_up(job, statement, suffix)
                    raise
                self.clean_up(job, statement, suffix)

    def catch(self, job, error):
        is_stop = isinstance(error, Stop) or error.kind == "TimeLimitExceeded"
        if is_stop and (job.run.stop == "snooze" or not job.code.is_async):  # else asyncio may make it a cancel
            self.effect(job, "sees the stop")
        job.run.seen.append(getattr(error, "kind", "CancelledError"))

    def clean_up(self, job, statement, suffix):
        job.run.cleanups += 1
        try:
            self.step(job, Step(statement.name), statement.name + suffix)
            self.block(job, statement.cleanup, suffix)
        finally:
            job.run.cleanups -= 1

    def refuse(self, job):
        job.run.refused = True
        raise Error("PermanentError", permanent=True)

    def begin_call(self, job, name):
        run = job.run
        if run.stop and not run.cleanups and not run.refused and name not in run.names:  # S2
            raise Stop
        if run.refused or run.has_direct_call or job.undone or (run.unawaited and not run.stop) or name in run.names:
            self.refuse(job)
        run.names.add(name)
        run.has_calls = True
        if name in job.errors:  # R2
            raise job.errors[name]

    def go_on(self, job):  # R2
        job.errors |= job.run.caught
        job.run.caught.clear()
        self.store_values(job)

    def store_values(self, job):  # P1, P2
        if job.run.published and not job.run.stop:
            job.published = job.run.published

    def fail(self, job, error):
        job.run.caught[error.call] = error
        raise error

    def begin_wait(self, job, name):
        self.begin_call(job, name)
        if name not in job.waits:  # R4
            self.go_on(job)
            job.waits.append(name)
            if job.attempt == 1 or job.last_wait in {"", *job.run.names}:
                job.last_wait, job.attempts = name, 0

    def wake(self, job):
        if job.state != "live":
            raise Abort("ended")

    def sleep(self, job, wait, *point):
        self.begin_wait(job, wait)
        self.point(job, *point)
        self.wake(job)

    def timer(self, job, _, name):
        self.sleep(job, name, "asleep in", name, ["cancel", "purge"])

    def step(self, job, step, name):
        self.begin_call(job, name)
        cause = ""
        while name not in job.results:  # R1
            if step.attempts and job.step_attempts[name] >= step.attempts:  # R3
                job.errors[name] = Error("StepFailed", name, permanent=True, cause=cause)
                self.fail(job, job.errors[name])
            self.go_on(job)
            self.attempt(job, step, name)
            cause = "" if step.has_timer else "DeclinedError"
        return job.results[name]

    def attempt(self, job, step, name):
        count = self.effect(job, name)
        try:  # a step's own timer would race with an operator
            self.point(job, "in", f"{name}#{count}", ["crash"] if step.has_timer else RUNNING)
        except Stop:  # S3
            job.step_attempts[name] += 1
            self.interrupt(job, step, name)
            raise
        if count <= step.fails and step.has_timer:
            self.has_race |= job.run.stop == "timeout"  # cleanup that takes so long is killed
            self.interrupt(job, step, name)
        if count > step.fails:
            job.before = {earlier: names - {name} for earlier, names in job.before.items()}  # F1: that was its error
            job.before[name] = {*job.results, *job.errors, *job.waits, *job.children, *job.compensations}
            job.results[name] = f"{name}#{count}"
            job.run.progressed |= not job.run.stop
            job.stream += [(name, job.results[name])] * step.emits
            if step.transaction:  # R5
                self.rows.append(f"{job.label} {name}#{count}")
                self.point(job, "committed", name, ["crash"])
            return
        if step.by == "snooze":
            job.run.stop = job.run.stop or "snooze"
            raise Stop
        job.step_attempts[name] += 1
        if step.by == "wait_for" or not step.attempts:
            self.fail(job, Error("TimeoutError" if step.has_timer else f"Declined {count}", name))

    def interrupt(self, job, step, name):  # S4
        self.effects[job.label + STOPPED].append(name)
        if job.run.stop:  # cleanup does not wait
            job.run.has_thread |= job.code.is_async and step.function != "async"
        else:
            self.after([job.label + STOPPED], job.label)

    def miswritten(self, job, statement, name):  # W2
        if statement.form == "unawaited":
            job.run.unawaited = True
            return
        if statement.form == "lambda":
            self.begin_call(job, name)
            if name in job.results:
                return
            self.go_on(job)
            job.run.progressed |= not job.run.stop
            job.results[name] = None
        elif job.run.has_calls or job.results or job.last_wait:
            self.refuse(job)
        else:
            job.run.has_direct_call = True
        job.warnings.add("step_options_ignored")

    def drift(self, job, statement, name):  # W3
        name += " 7" * statement.numbered
        if statement.becomes_take and f"replay {name}" in job.waits:  # R6
            self.begin_call(job, name)
            self.refuse(job)
        argument, is_stored = self.effects[job.label].count(name), name in job.results
        value = self.step(job, Step(name), name)
        if is_stored and value != f"{name}#{argument + 1}":
            if statement.explicit and re.search(r"\b\d+\b", name):
                self.refuse(job)
            job.warnings.add("arguments_changed")
        is_new = f"replay {name}" not in job.waits
        self.begin_wait(job, f"replay {name}")
        if is_new:
            raise Abort("replay")

    def compensate(self, job, statement, name):
        self.begin_call(job, name)
        if name not in job.compensations or name in job.earlier_compensations:
            job.earlier_compensations -= {name}
            self.go_on(job)
            job.compensations[name] = statement

    def emit(self, job, _, name):  # V4
        earlier = [value for step, value in job.stream if not step]
        if earlier[job.run.emitted :][:1] != [name]:
            job.stream.append(("", name))
        job.run.emitted += 1

    def change_state(self, job, _, name):
        if not self.program.serial:
            self.refuse(job)
        job.run.state[name] = job.run.state.get(name, 0) + 1
        return sum(job.run.state.values())

    def throw(self, job, statement, _):
        if self.effects[job.label].count("hook rolls back") < statement.times:
            raise Error("PermanentError" if statement.permanent else "ValueError", permanent=statement.permanent)

    # Events

    def send(self, job, statement, name):
        """Answer a job by the first send that is accepted: to its root, to its own id, or of its second event."""
        root, event = job.family[-1], statement.event or name
        to_root = [(root, event)] * (statement.goes_to_root and root.state == "live")
        for to, sent in (*to_root, (job, event), (job, f"other {name}")):
            if sent not in to.mailbox:  # V1
                to.mailbox[sent] = Event(sent, f"for {job.label} {name}", next(self.numbers))
                return

    def first_event(self, job, names):  # V2
        def candidate(name):
            found = [one.mailbox.get(name) for one in ([job] if name in job.mailbox else job.family)]
            found = [one for one in found if one and one.value and one.taker in (None, job)]
            return min(found, key=lambda event: (event.taker is not None, event.number), default=None)

        return min(filter(None, map(candidate, names)), key=lambda event: event.number, default=None)

    def receive(self, job, statement, name):
        event, is_race = statement.event or name, statement.form == "wait_first"
        if statement.sent == "early" and name not in job.sent:
            job.sent.add(name)
            self.send(job, statement, name)
        self.begin_wait(job, wait := name if is_race else event)
        if not is_race and event in job.run.received:
            self.refuse(job)
        if name not in job.results:
            names = [event] * (not is_race or event not in job.run.received) + [f"other {name}"] * is_race
            job.results[name] = self.await_event(job, statement, name, names)
        found = job.results[name]
        if found.value:
            job.run.received.add(found.name)
            job.waits.append(found.name)
        elif statement.form == "wait_for":  # a cancelled wait leaves its name free
            job.run.names.remove(wait)
        return found.value or "no answer"

    def await_event(self, job, statement, name, names):
        for one, event in product(job.family, names):  # one that a child has closed or taken can be sent again
            old = one.mailbox.get(event)
            if old and old.taker not in (None, one) and (not old.value or one is job):
                del one.mailbox[event]
        if not self.first_event(job, names) and statement.sent != "never":
            self.point(job, "asleep in", name, OPERATIONS)
            self.wake(job)
            self.send(job, statement, name)
        if found := self.first_event(job, names):
            found.taker = job
            job.mailbox.setdefault(found.name, found)
            return found
        if statement.form != "receive":
            return Event("")
        for one in job.family:  # V1: a timeout is final
            one.mailbox.setdefault(names[0], Event(names[0], taker=job))
        return job.mailbox[names[0]]

    def take(self, job, statement, name):  # I1, I2
        batch = [f"{name} {number}" for number in range(statement.batch)]
        if not statement.late and name not in job.sent:
            job.sent.add(name)
            job.inbox += batch
        self.begin_wait(job, name)
        if name not in job.results:
            if statement.late and len(job.inbox) < statement.count:
                self.point(job, "asleep in", name, OPERATIONS)
                self.wake(job)
                job.inbox += batch
            job.results[name], job.inbox = job.inbox[: statement.count], job.inbox[statement.count :]
            job.takes.append(name)
        return job.results[name]

    # Children

    def start(self, job, code, name, **options):
        """Return a child: a new one, the one that was pushed before, or that after an operator's retry (E7)."""
        child = job.children.get(name)
        if child is None or (child.retried and child.state in ("cancelled", "gone")):
            job.children.pop(name, None)
            child = job.children[name] = self.push(f"{job.label}/{name}", code, job, **options)
        elif child.retried and child.state == "failed":
            self.retry(child)
            child.is_released = False
        child.retried = False
        return child

    def finish(self, job, child):
        if child.state == "live":
            self.after([job.label], child.label)
            self.execute(child)
        self.settle(child)

    def result(self, job, child, name):
        self.ended_before_child |= self.main.state != "live"
        self.wake(job)
        if child.state != "completed":
            job.ending.append(child.label)
            self.fail(job, Error("JobFailed", name, cause=child.run.error_class if child.state == "failed" else ""))
        self.after([child.label], job.label)
        job.results[name] = child.result

    def child(self, job, statement, name):
        self.begin_wait(job, name)
        if name not in job.results:
            self.finish(job, child := self.start(job, statement.job, name, bound=statement.bound))
            self.result(job, child, name)
        job.run.seen.append(job.results[name])

    def race(self, job, statement, name):  # V3
        self.begin_wait(job, name)
        if name not in job.results:
            slow = self.start(job, statement.slow, f"{name} slow", bound=True, role="slow")
            fast = self.start(job, statement.fast, f"{name} fast", bound=True, role="fast")
            if fast.state == "live":
                self.finish(job, slow)
                slow.is_first = slow.state != "live"
            first, loser = (slow, fast) if slow.is_first else (fast, slow)
            self.finish(job, first)
            self.races_on_retry |= fast is first and fast.state != "completed"
            if statement.both_complete and fast.state == "completed" and loser.state == "live":
                loser.role = "released"
                self.finish(job, loser)
            self.cancel(loser)
            self.settle(loser, even_if_completed=True)
            loser.bound = False
            job.ending += loser.ending
            self.result(job, first, name)
        job.run.seen.append(job.results[name])


STATEMENTS = {
    programs.Step: Model.step,
    programs.Miswritten: Model.miswritten,
    programs.Drift: Model.drift,
    programs.Sleep: Model.timer,
    programs.Receive: Model.receive,
    programs.Compensate: Model.compensate,
    programs.Emit: Model.emit,
    programs.ChangeState: Model.change_state,
    programs.Raise: Model.throw,
    programs.Child: Model.child,
    programs.Race: Model.race,
    programs.Take: Model.take,
}
