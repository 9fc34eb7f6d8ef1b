"""The names of `web_masks` count wherever secrets are masked, whichever source gives them."""

import httpx
import pytest
from apikit import api_key, bearer, make_api, queue, served
from asgikit import Http
from clikit import Place
from kit import eventually

import callboard
import callboard.web
from callboard import testing

__all__ = ["api_key", "make_api", "queue"]

IBAN, SHOWN = "NO9386011117947", "Northbank"


@callboard.job(name="own_masks.pays")
def pays():
    callboard.current_job().receive("pay", question="Pay?", details={"bank": SHOWN, "iban": IBAN})


@callboard.job(name="own_masks.fails", max_attempts=1)
def fails():
    raise ConnectionError(f"{SHOWN} refuses iban={IBAN}")


@pytest.fixture(params=["variable", "file", "argument"])
def arguments(request, tmp_path, monkeypatch):
    """Name `iban` in one source, and return the keyword arguments for that."""
    monkeypatch.chdir(tmp_path)
    if request.param == "variable":
        monkeypatch.setenv("CALLBOARD_WEB_MASKS", "pin,iban")
    elif request.param == "file":
        (tmp_path / "callboard.toml").write_text('web_masks = ["pin", "iban"]')
    return {"masks": ["iban"]} if request.param == "argument" else {}


def is_masked(text):
    return SHOWN in text and IBAN not in text


def ask(queue):
    job_id = queue.push(pays.bind())
    testing.drain(queue)
    return job_id


def test_the_api_masks_lists_and_pages_of_approvals(arguments, queue, make_api):
    http, job_id = Http(make_api(**arguments)), ask(queue)
    for path in ("/v1/approvals", f"/v1/jobs/{job_id}/approvals"):
        assert is_masked(http.get(path, headers=bearer(push=["own_masks.*"])).text)
    link = queue.approvals()[0].link()
    assert is_masked(http.get(link, headers={"accept": "text/html"}).text)
    assert is_masked(http.post(link, data={"approval": "an earlier one", "answer": "yes"}).text)


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """The address of a store with one open approval."""
    with callboard.connect(f"sqlite:///{tmp_path_factory.mktemp('asked')}/jobs.db") as queue:
        queue.push(pays.bind())
        with callboard.Worker(queue, callboard.WorkerConfig(concurrency=1, app=[__name__])):
            eventually(queue.approvals, 30, "the question")
        return queue.url


@pytest.mark.slow
def test_the_apis_command_masks_approvals(store, tmp_path):
    with served(Place(tmp_path), "--store", store, "--mask", "iban") as server:
        assert is_masked(httpx.get(f"{server.url}/v1/approvals", headers=bearer(push=["own_masks.*"])).text)


def test_a_mounted_dashboard_masks_approvals(arguments, store):
    http = Http(callboard.web.app(store, login=lambda _: ("ada", "read"), **arguments))
    assert is_masked(http.get("/approvals").text)


@pytest.mark.parametrize("arguments", ["variable", "file"], indirect=True)
@pytest.mark.usefixtures("arguments")
def test_an_approvals_summary_is_masked_and_its_details_are_not(queue):
    ask(queue)
    (approval,) = queue.approvals()
    assert (is_masked(approval.summary), approval.details["iban"]) == (True, IBAN)


def test_a_worker_masks_its_log(arguments, tmp_path, capfd):
    config = callboard.WorkerConfig(concurrency=1, app=[__name__], **arguments)
    with callboard.connect(f"sqlite:///{tmp_path}/jobs.db") as queue, callboard.Worker(queue, config):
        queue.results([queue.push(fails.bind())], 30, return_exceptions=True)
    assert is_masked(capfd.readouterr().err)


def test_a_program_may_run_in_a_folder_that_is_gone(queue, tmp_path, monkeypatch):
    ask(queue)
    (folder := tmp_path / "release").mkdir()
    monkeypatch.chdir(folder)
    folder.rmdir()
    assert SHOWN in queue.approvals()[0].summary


@pytest.mark.parametrize("text", ["[tool.callboard]\nconcurrency = 4", "name = {{ project }}"])
def test_a_faulty_file_stops_a_program_only_if_it_names_masks(text, queue, tmp_path, monkeypatch):
    ask(queue)
    for name, more in (("without", ""), ("with", '\nweb_masks = ["iban"]')):
        (tmp_path / name).mkdir()
        (tmp_path / name / "pyproject.toml").write_text(text + more)
    (approval,) = queue.approvals()
    monkeypatch.chdir(tmp_path / "without")
    assert SHOWN in approval.summary
    monkeypatch.chdir(tmp_path / "with")
    with pytest.raises(callboard.UsageError, match=r"pyproject\.toml"):
        _ = approval.summary
