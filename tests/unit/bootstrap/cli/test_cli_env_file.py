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


def test_an_empty_file_is_named(load, capsys):
    assert load("# nothing\n") == {}
    assert "has no variables" in capsys.readouterr().err
