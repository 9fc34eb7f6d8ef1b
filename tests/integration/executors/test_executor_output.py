"""Job output becomes events, with the job's token where that is certain."""

from __future__ import annotations

import pytest
from executor_kit import ODD_APP, id_of, lasting_hosts, lines
from kit import eventually

from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind

hosts = lasting_hosts(app=(ODD_APP,))


@pytest.fixture(params=["process", "thread", "asyncio"])
def rig(hosts, request):
    with hosts.running(request.param) as made:
        yield made


def lines_of(rig, token, count):
    """The lines of a job, once there are so many."""

    def enough(recorder):
        return len([event for event in recorder.of("job.output") if event.token == token]) >= count

    rig.recorder.wait(enough, f"{count} lines of {token}")
    return rig.output(token)


@pytest.mark.parametrize("stream", ["stdout", "stderr"])
def test_lines_carry_the_jobs_token_and_stream(rig, stream):
    token = rig.start("prints", text="one\ntwo", stream=stream)
    assert lines_of(rig, token, 2) == ["one", "two"]
    assert {event.fields["stream"] for event in rig.recorder.of("job.output") if event.token == token} == {stream}


def test_unterminated_line_is_reported_when_the_job_ends(rig):
    token = rig.start("prints", text="no newline", end="")
    assert lines_of(rig, token, 1) == ["no newline"]


def test_lines_of_several_jobs_are_not_mixed_up(rig):
    tokens = rig.submit(*(rig.job("prints", text=f"{n} a\n{n} b") for n in range(20)))
    for number, token in enumerate(tokens):
        assert lines_of(rig, token, 2) == [f"{number} a", f"{number} b"]


def test_output_is_reported_before_a_crash_loses_the_outcome(rig):
    token = rig.start("prints", text="x")
    rig.end(token)
    assert lines_of(rig, token, 1) == ["x"]


def test_binary_and_broken_text_do_no_harm(rig):
    token = rig.start("prints_binary")
    assert lines_of(rig, token, 1) == ["\\xff\x00ok"]
    assert rig.end(token).kind == EndKind.COMPLETED


def test_long_lines_are_cut_in_pieces(rig):
    token = rig.start("prints", text="y" * 20_000)
    assert [len(line) for line in lines_of(rig, token, 3)] == [8_192, 8_192, 3_616]


@pytest.mark.ci
def test_a_flood_is_cut_and_counted(rig):
    token = rig.start("prints_lines", count=5_000)
    rig.end(token)

    def dropped(recorder):  # each second has its count
        return sum(event.fields["lines"] for event in recorder.of("job.output_dropped") if event.token == token)

    rig.recorder.wait(lambda recorder: dropped(recorder) + len(rig.output(token)) >= 5_000, "all lines, or their count")
    assert 200 <= len(rig.output(token)) < 5_000
    assert dropped(rig.recorder) + len(rig.output(token)) == 5_000
    assert rig.output(token)[-200:] == [f"line {number}" for number in range(4_800, 5_000)]


def test_end_of_a_descriptor_burst_is_reported_after_its_second(rig):
    rig.start("prints_raw", text="\n" * 1_000 + "true")  # as a shell's command, too
    rig.recorder.wait(lambda _: "true" in rig.output(), "the last line")


def test_output_of_programs_and_c_code_has_no_token(rig):
    token = rig.start("prints_raw", text="raw words")
    assert rig.end(token).kind == EndKind.COMPLETED

    def both(recorder):
        return {"raw words", "raw words from a program"} <= {
            event.fields["line"] for event in recorder.of("job.output")
        }

    rig.recorder.wait(both, "both lines")
    streams = {event.fields["line"]: event for event in rig.recorder.of("job.output")}
    assert streams["raw words"].fields["stream"] == "stdout"
    assert streams["raw words from a program"].fields["stream"] == "stderr"
    assert streams["raw words"].token is None
    assert streams["raw words"].pid


def test_a_job_that_closes_stdout_closes_only_its_own(rig):
    rig.run("closes_stdout")
    token = rig.start("prints", text="still here")
    assert rig.end(token).kind == EndKind.COMPLETED
    assert lines_of(rig, token, 1) == ["still here"]


@pytest.mark.parametrize("fd", [1, 2])
@pytest.mark.parametrize("reused", [False, True])
def test_no_other_job_has_a_process_whose_output_a_job_has_closed(hosts, tmp_path, fd, reused):
    with hosts.running("process", slots=1) as rig:
        other = str(tmp_path / "other") if reused else None
        tokens = rig.submit(
            rig.job("closes_descriptor", fd=fd, path=other),
            *(rig.job("prints_raw", text=f"raw {number}") for number in range(3)),
        )
        assert rig.kinds(tokens) == [EndKind.COMPLETED] * 4
        lines = {f"raw {number}{end}" for number in range(3) for end in ("", " from a program")}
        rig.recorder.wait(lambda _: lines <= set(rig.output()), "all lines")
        assert [event.token for event in rig.recorder.of("job.left_behind")] == tokens[:1]
        assert len(rig.recorder.of("child.recycled")) == 1


def test_progress_is_reported(rig):
    token = rig.start("progresses")
    rig.recorder.wait(lambda recorder: recorder.of("job.progress"), "progress")
    (event,) = rig.recorder.of("job.progress")
    assert (event.token, event.fields) == (token, {"fraction": 0.3, "message": "third"})


def test_progress_is_reported_before_the_outcome(rig, monkeypatch):
    early, on_ends = [], rig.recorder.on_ends

    def check(completed, others):
        tokens = {event.token for event in rig.recorder.of("job.progress")}
        early.extend(token for token in (*completed, *(end.token for end in others)) if token not in tokens)
        on_ends(completed, others)

    monkeypatch.setattr(rig.recorder, "on_ends", check)
    assert rig.kinds(rig.submit(*(rig.job("progresses") for _ in range(300)))) == [EndKind.COMPLETED] * 300
    assert not early


def test_newest_progress_of_a_flood_is_reported_while_the_job_runs(rig, tmp_path):
    token = rig.start("progresses_often", path=str(tmp_path / "go"))
    rig.recorder.wait(
        lambda recorder: any(event.fields["fraction"] == 1 for event in recorder.of("job.progress")), "the newest"
    )
    assert token not in rig.recorder.ends
    fractions = [event.fields["fraction"] for event in rig.recorder.of("job.progress")]
    assert fractions == sorted(fractions)
    assert len(fractions) < 5_000
    (tmp_path / "go").touch()
    assert rig.end(token).kind == EndKind.COMPLETED
    assert not rig.recorder.of("job.output_dropped")


@pytest.mark.ci
def test_newest_progress_of_a_brief_job_is_reported(rig, tmp_path):
    (tmp_path / "go").touch()
    tokens = [rig.start("progresses_often", path=str(tmp_path / "go")) for _ in range(4)]
    for token in tokens:
        rig.recorder.wait(
            lambda recorder, token=token: any(
                event.token == token and event.fields["fraction"] == 1 for event in recorder.of("job.progress")
            ),
            "the newest",
        )


@pytest.mark.slow
def test_threads_of_a_job_work_for_it_until_it_has_ended(rig, tmp_path):
    go = tmp_path / "go"
    for _ in range(2):  # the app's pool keeps its thread
        token = rig.start("in_threads", go=str(go))
        assert decode_result(rig.end(token).result) == [id_of(token)] * 2
        assert lines_of(rig, token, 2) == ["from a thread"] * 2
    go.touch()
    eventually(lambda: len(lines(go)) == 2, 10, "those that outlived the jobs")
    assert {line.partition(":")[0] for line in lines(go)} == {"no job runs here"}
