"""`callboard changes`: what real nodes and commands leave, read while no node runs."""

from __future__ import annotations

import pytest
from clikit import Place
from kit import eventually

from callboard.config.app_version import VARIABLE, app_version, commit_of
from callboard.control.commands import this_user
from callboard.core.errors import InvalidArgument
from callboard.core.monitoring.changes import read_changes
from callboard.messages import SetPaused

ONE, TWO = "1" * 40, "2" * 40


def git(folder, **files):
    for name, text in files.items():
        path = folder / name.replace("__", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{text}\n")


@pytest.mark.slow
def test_deploys_leaders_and_commands_outlive_their_nodes(tmp_path):
    place = Place(tmp_path)
    git(tmp_path / ".git", HEAD=ONE)
    with place.client as client:
        for number, flags in enumerate((("--node-id", "n1"), ("--node-id", "n2", "--app-version", "2.14.0")), 1):
            with place.node("--executor", "thread", *flags):
                eventually(
                    lambda n=number: sum(one.what == "Leader" for one in read_changes(client.store).changes) == n,
                    20,
                    "its term is noted",
                )
                client.dispatcher.ask(SetPaused("mail", paused=number == 1))
    place.ok("pause", "exports")
    output = [line.split("  ", 1)[1].partition(", since")[0] for line in place.ok("changes").splitlines()]
    assert output == [
        "Version 11111111 came on n1",
        "n1 leads",
        "a client of n1 paused mail",
        "Version 2.14.0 came on n2 (was 11111111",
        "n2 leads (n1 led",
        "a client of n2 resumed mail (was paused",
        f"{this_user()} paused exports",
    ]
    (one,) = place.run("changes", "--about", "exports", "--since", "1h", "--json").json
    assert (one["what"], one["by"], one["before"]) == ("SetPaused", this_user(), {"queue": "exports", "paused": False})
    none = place.run("changes", "--since", "0")
    assert (none.code, none.out, "no change is known" in none.err) == (0, "", True)


def test_the_commit_is_read_from_gits_files(tmp_path):
    main, other = tmp_path / "main", tmp_path / "other"
    git(main / ".git", HEAD="ref: refs/heads/main", **{"packed-refs": f"# sorted\n{ONE} refs/heads/main"})
    assert commit_of(main / "src" / "shop") == ONE[:8]
    git(
        main / ".git", refs__heads__main=TWO, worktrees__w__HEAD="ref: refs/heads/main", worktrees__w__commondir="../.."
    )
    git(other, **{".git": "gitdir: ../main/.git/worktrees/w"})
    assert commit_of(main) == commit_of(other) == TWO[:8]
    for head in ("ref: refs/heads/unborn", "ref: \0", "nonsense"):
        git(main / ".git", HEAD=head)
        assert not commit_of(main)


def test_explicit_version_overrides_the_commit(tmp_path, monkeypatch):
    git(tmp_path / "repo", **{".git__HEAD": ONE, "of_versions__jobs.py": ""})
    monkeypatch.delenv(VARIABLE, raising=False)
    monkeypatch.syspath_prepend(tmp_path / "repo")
    assert app_version("", ["of_versions.jobs"]) == app_version("", [f"{tmp_path}/repo/of_versions/jobs.py"]) == ONE[:8]
    monkeypatch.setenv(VARIABLE, "v1")
    assert (app_version("", ["of_versions.jobs"]), app_version("v2", ["of_versions.jobs"])) == ("v1", "v2")
    with pytest.raises(InvalidArgument, match="app_version must be 1 to 100"):
        app_version("x" * 101, [])
