"""`--env-file`: files as people save them, and what wins over them."""

import os
from unittest.mock import patch

import click
import pytest

from callboard.cli.env_file import FILE_MAX_BYTES, load_env_files
from callboard.cli.main import COMMANDS, cli, run
from callboard.core.errors import InvalidArgument

CLEAN = "SHOP_URL=sqlite:///bücher.db\nSHOP_QUEUES=a:1 b:2\n"
VALUES = {"SHOP_URL": "sqlite:///bücher.db", "SHOP_QUEUES": "a:1 b:2"}


@pytest.fixture
def load(tmp_path):
    """Load files with these contents, and return the variables that they have set."""

    def load(*contents):
        paths = [tmp_path / f"{number}.env" for number in range(len(contents))]
        for path, content in zip(paths, contents, strict=True):
            path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return {name: os.environ[name] for name in load_env_files(list(map(str, paths)))}

    with patch.dict(os.environ):
        yield load


@pytest.mark.parametrize(
    "content",
    [
        CLEAN,
        CLEAN.rstrip(),
        CLEAN.replace("\n", "\r\n"),
        CLEAN.replace("\n", "\r"),
        CLEAN.encode("utf-8-sig"),
        CLEAN.replace("\n", "\r\n").encode("utf-16"),
        "# the shop\n\nexport SHOP_URL = 'sqlite:///bücher.db'  # here\n  SHOP_QUEUES=\"a:1 b:2\" \nPATH\n",
    ],
)
def test_a_file_as_people_save_it_gives_the_same_values(load, content):
    assert load(content) == VALUES


def test_the_real_environment_wins_and_then_the_last_file(load):
    os.environ.update(SHOP_HOST="real", CALLBOARD_STORE_FILE="/run/store")
    first = "SHOP_HOST=file\nSHOP_URL=//${SHOP_HOST}\nSHOP_PORT=1\nCALLBOARD_STORE=memory://"
    assert load(first, "SHOP_PORT=2") == {"SHOP_URL": "//real", "SHOP_PORT": "2"}
    assert os.environ["SHOP_HOST"] == "real"


@pytest.mark.parametrize("line", ['A="secret', "set A=secret", "$env:A=secret", "A: secret", "A:secret", "A=secret\0"])
def test_a_malformed_line_is_named_by_its_number_alone(load, line):
    with pytest.raises(InvalidArgument, match="line 4 of the env file") as caught:
        load(f"{CLEAN}\n{line}\n")
    assert "secret" not in str(caught.value).rpartition(".env")[2]
    assert "SHOP_URL" not in os.environ


def test_a_file_that_cant_be_read_is_refused(load, capsys):
    with pytest.raises(InvalidArgument, match="is not UTF-8"):
        load(CLEAN.encode("cp1252"))
    with pytest.raises(InvalidArgument, match="has more than"):
        load("#" * (FILE_MAX_BYTES + 1))
    assert run(["failed", "list", "--env-file", "missing.env"]) == 2
    assert "missing.env can't be read" in capsys.readouterr().err


def test_every_command_takes_it():
    commands = [cli, *(cli.get_command(click.Context(cli), name) for name in COMMANDS if name != "service")]
    for command in commands:
        commands.extend(getattr(command, "commands", {}).values())
        assert sum("--env-file" in option.opts for option in command.params) == 1, command.name


def test_an_empty_file_is_refused_unless_it_is_meant(load):
    with pytest.raises(InvalidArgument, match="is empty"):
        load(CLEAN, "\r\n")
    assert load("# nothing\n") == {}
    assert load_env_files([os.devnull]) == []


@pytest.mark.parametrize(
    "content",
    [
        "CALLBOARD_STORE=${SHOP_DB}",
        "CALLBOARD_STORE=${SHOP_DB}\nSHOP_DB=memory://",
        "SHOP_URL=redis://:secret@${SHOP_DB}\nCALLBOARD_STORE=${SHOP_URL}",
        "CALLBOARD_PAYLOAD_KEY_FILE=/run/${SHOP_DB}",
        "CALLBOARD_CLUSTER_KEY=${SHOP_DB-secret}",
        "CALLBOARD_QUEUES='${SHOP_DB}'",
        "QUEUE_REDIS_HOST=${SHOP_DB}",
    ],
)
def test_an_unset_reference_in_one_of_our_variables_is_named(load, content):
    before = dict(os.environ)
    with pytest.raises(InvalidArgument, match=r"needs \$\{SHOP_DB\}, which is not set") as caught:
        load(content)
    assert "secret" not in str(caught.value)
    assert os.environ == before


def test_a_reference_may_be_unset_where_nothing_depends_on_it(load):
    os.environ.update(CALLBOARD_STORE="memory://", SHOP_SUFFIX="")
    first = "CALLBOARD_STORE=${NONE}\nCALLBOARD_APP=${NONE}\nSHOP_NOTE=${NONE}\nCALLBOARD_THEME=${NONE}"
    second = "CALLBOARD_APP=shop${SHOP_SUFFIX}\nCALLBOARD_CLUSTER=${NONE:-}\nCALLBOARD_ROLE=${NONE:-any}"
    assert load(first, second) == {
        "CALLBOARD_APP": "shop",
        "SHOP_NOTE": "",
        "CALLBOARD_THEME": "",
        "CALLBOARD_CLUSTER": "",
        "CALLBOARD_ROLE": "any",
    }


def test_the_file_fills_our_empty_variables_but_not_the_apps(load):
    os.environ.update(CALLBOARD_STORE="", SHOP_NOTE="")
    found = load("CALLBOARD_STORE=memory://\nSHOP_NOTE=a\nSHOP_COPY=${CALLBOARD_STORE}${SHOP_NOTE}")
    assert found == {"CALLBOARD_STORE": "memory://", "SHOP_COPY": "memory://"}


def test_references_cant_grow_without_limit(load):
    doubled = "SHOP_A=${SHOP_A}${SHOP_A}\n"
    with pytest.raises(InvalidArgument, match="at SHOP_A, the env file's variables have grown"):
        load("SHOP_A=x\n" + doubled * 41)
    assert load("SHOP_A=x\n" + doubled * 10) == {"SHOP_A": "x" * 1024}
