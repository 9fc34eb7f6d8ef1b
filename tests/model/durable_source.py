"""A program as Python. This text is what the engine runs, and what a failure prints.

Each function gets `job`, which is `callboard.current_job()`, and `run`, a `durable_jobs.Run`.
"""

from __future__ import annotations

from dataclasses import fields

import durable_programs as programs
from durable_programs import ROUNDS, Job, Step, parts_of

WITH_STOPS = "(Exception, TimeLimitExceeded, Snooze, asyncio.CancelledError)"


def source_of(program):
    """Return the function of each job."""
    jobs = [part for part in parts_of(program) if isinstance(part, Job)]
    return "\n\n".join(function_of(program, job) for job in jobs)


def function_of(program, job):
    writer = Writer(program, job)
    lines = [*writer.block(job.body), "return run.seen"]
    if job.name.endswith("_fast"):
        lines.insert(0, writer.call("receive", "run.gate('start')"))
    if job.name.endswith("_slow"):
        lines.insert(-1, writer.call("receive", "run.gate('finish')"))
    if program.leaves and job is program.main and job.is_async:
        lines.insert(-1, f"await run.leave_child({program.leaves!r})")
    options = [f"its hook {job.hook}"] * (job.hook != "commits")
    options += [f"compensate_on={job.compensate_on}"] * bool(job.compensate_on)
    options += ["serial"] * (program.serial and job is program.main)
    head = f"{'async ' * job.is_async}def {job.name}(job, run):{'  # ' * bool(options)}{', '.join(options)}"
    return "\n".join([head, *indented(lines)])


def indented(lines):
    return [f"    {line}" for line in lines or ["pass"]]


def options_of(statement):
    return "".join(
        f", {field.name}={value!r}"
        for field in fields(statement)[1:]
        if (value := getattr(statement, field.name)) != field.default
    )


class Writer:
    def __init__(self, program, job):
        self.is_async, self.in_loop = job.is_async, False
        self.publishes = program.publishes
        self.disturbed = {(point.phase, point.name.partition(".")[0]) for _, point in program.disturbances}

    def call(self, verb, *arguments, of="job"):
        return f"{'await ' * self.is_async}{of}.{'a' * self.is_async}{verb}({', '.join(arguments)})"

    def block(self, statements):
        lines = []
        for statement in statements:
            name = repr(statement.name) + " + i" * self.in_loop
            lines += [f"job.publish('at', [{name}, *run.seen])"] * self.publishes
            if ("asleep before", statement.name) in self.disturbed:
                lines += [f"if run.sleeps_before({name}):", "    " + self.call("receive", f"run.pause({name})")]
            if ("before", statement.name) in self.disturbed:
                lines.append(self.call("reach", "'before'", name, of="run"))
            lines += WRITERS[type(statement)](self, statement, name)
        return lines

    def within_wait_for(self, call, seconds):
        return f"await asyncio.wait_for(run.in_task({call.removeprefix('await ')}), {seconds})"

    def step_call(self, step, name):
        call = self.call("step", name, f"run.step({name}{options_of(step)})")
        return self.within_wait_for(call, "run.timer_s") if step.by == "wait_for" else call

    def step(self, step, name):
        return [f"run.saw({self.step_call(step, name)})"]

    def miswritten(self, statement, name):
        return [
            {
                "lambda": self.call("step", name, "lambda: charge()"),
                "direct": "charge()",
                "unawaited": f"job.astep({name}, charge)",
            }[statement.form]
        ]

    def drift(self, statement, name):
        name += " + ' 7'" * statement.numbered
        function, argument = f"run.step({name})", f"run.count({name})"
        call = f"{function}, {argument}" if statement.explicit else f"lambda n={argument}, f={function}: f(n)"
        lines = [self.call("step", name, call)]
        if statement.becomes_take:
            lines = [
                f"if run.has_passed('replay ' + {name}):",
                *indented([self.call("take", name, "0")]),
                "else:",
                *indented(lines),
            ]
        return [*lines, self.call("receive", f"run.gate('replay ' + {name})")]

    def sleep(self, _, name):
        return [self.call("sleep", name, f"run.sleep_s({name})")]

    def receive(self, statement, name):
        event = repr(statement.event) if statement.event else name
        seconds = "run.brief_s" if statement.sent == "never" else "None"
        to_root = statement.goes_to_root
        lines = [f"run.ask({name}, {event}, {statement.sent!r}, to_root={to_root})"] * (seconds == "None")
        if statement.form == "wait_first":
            choices = f"{{'a': event({event}), 'b': event('other ' + {name})}}"
            call = self.call("wait_first", name, choices, f"timeout={seconds}")
            return [*lines, f"run.saw(({call})[1] or 'no answer')"]
        if statement.form == "wait_for":
            call = self.within_wait_for(self.call("receive", event), seconds.replace("None", "86_400"))
            return [*lines, "try:", f"    run.saw({call})", "except TimeoutError:", "    run.saw('no answer')"]
        return [*lines, f"run.saw({self.call('receive', event, f'timeout={seconds}')} or 'no answer')"]

    def take(self, statement, name):
        call = self.call("take_many", name, str(statement.count), "None" if statement.late else "0")
        return [f"run.ask_messages({name}, {statement.batch}, late={statement.late})", f"run.saw({call})"]

    def compensate(self, statement, name):
        return [self.call("compensate", name, f"run.bind({statement.name!r}, {name})")]

    def emit(self, _, name):
        return [self.call("emit", name)]

    def change_state(self, _, name):
        return [f"job.state[{name}] = job.state.get({name}, 0) + 1", "run.saw(sum(job.state.values()))"]

    def throw(self, statement, _):
        return [
            f"if run.count('hook rolls back') < {statement.times}:",
            f"    raise {'PermanentError' if statement.permanent else 'ValueError'}({statement.name!r})",
        ]

    def child(self, statement, name):
        policy = ["parent_close_policy='cancel'"] * statement.bound
        return [f"run.saw({self.call('run', name, f'run.bind({statement.name!r}, {name})', *policy)})"]

    def race(self, statement, name):
        choices = ", ".join(
            f"{key!r}: run.bind('{statement.name}_{key}', {name} + ' {key}')" for key in ("slow", "fast")
        )
        return [
            f"run.saw(({self.call('wait_first', name, f'{{{choices}}}')})[1])"
            + "  # both complete" * statement.both_complete
        ]

    def loop(self, statement, _):
        self.in_loop = True
        body, self.in_loop = self.block(statement.body), False
        return [f"for i in {ROUNDS}:", *indented(body)]

    def try_except(self, statement, _):
        kinds = WITH_STOPS if statement.catches_stop else "Exception"
        return [
            "try:",
            *indented(self.block(statement.body)),
            f"except {kinds} as error:",
            *indented(["run.caught(error)", *self.block(statement.handler)]),
        ]

    def try_finally(self, statement, name):
        return [
            "try:",
            *indented(self.block(statement.body)),
            "finally:",
            *indented([self.step_call(Step(statement.name), name), *self.block(statement.cleanup)]),
        ]


WRITERS = {
    programs.Take: Writer.take,
    programs.Step: Writer.step,
    programs.Miswritten: Writer.miswritten,
    programs.Drift: Writer.drift,
    programs.Sleep: Writer.sleep,
    programs.Receive: Writer.receive,
    programs.Compensate: Writer.compensate,
    programs.Emit: Writer.emit,
    programs.ChangeState: Writer.change_state,
    programs.Raise: Writer.throw,
    programs.Child: Writer.child,
    programs.Race: Writer.race,
    programs.Loop: Writer.loop,
    programs.Except: Writer.try_except,
    programs.Finally: Writer.try_finally,
}
