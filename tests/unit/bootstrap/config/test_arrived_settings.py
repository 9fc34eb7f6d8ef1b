"""A setting that did not arrive is refused, and the nearest correct one is not."""

from __future__ import annotations

import os

import pytest

from callboard.backends.store.encrypted import Encryptor
from callboard.config import environment_keys
from callboard.config.drivers import redis_address
from callboard.config.environment_keys import (
    PAYLOAD,
    RESULTS,
    address_of_environment,
    secret_of_environment,
    text_of_environment,
)
from callboard.config.sources import SETTINGS, VARIABLES, Config
from callboard.config.variables import near_misses
from callboard.core.cluster.envelope import ClusterKeys
from callboard.core.errors import InvalidArgument, UnknownOption
from callboard.core.grants import ApiKeys
from callboard.core.storage.payload_keys import PayloadKeys

STORE, URL = "CALLBOARD_STORE", "sqlite:///shop.db"
KEY, NEW = "k" * 32, "n" * 32
REFERENCE = "${THE_PAYLOAD_KEY_OF_THE_SHOP_IN_PRODUCTION}"
EMPTY = ["", " ", "\r", '""', "''"]


@pytest.fixture
def environ(monkeypatch):
    """Set variables of this process."""

    def environ(**variables):
        environment_keys._near_misses.cache_clear()
        for name, value in variables.items():
            monkeypatch.setenv(name, value)

    return environ


@pytest.fixture(params=["program", "command"])
def store_of(request, environ, tmp_path):
    """Return the address that a program or a command takes from these variables."""

    def store_of(**variables):
        environ(**variables)
        if request.param == "program":
            return address_of_environment(STORE)
        return Config({}, os.environ, tmp_path).get("store") or ""

    return store_of


@pytest.fixture
def private(tmp_path):
    def private(text, name="secret"):
        (path := tmp_path / name).write_text(text)
        path.chmod(0o600)
        return str(path)

    return private


@pytest.mark.parametrize("empty", EMPTY)
@pytest.mark.parametrize("name", [STORE, f"{STORE}_FILE"])
def test_an_empty_store_is_refused(store_of, private, name, empty):
    private('store = "sqlite:///development.db"', "callboard.toml")
    with pytest.raises(InvalidArgument, match=f"^{name} arrived empty"):
        store_of(**{name: empty})


@pytest.mark.parametrize("empty", EMPTY)
def test_one_of_two_forms_may_be_empty(store_of, private, empty):
    assert store_of(CALLBOARD_STORE=empty, CALLBOARD_STORE_FILE=private(URL)) == URL
    assert store_of(CALLBOARD_STORE=URL, CALLBOARD_STORE_FILE=empty) == URL


@pytest.mark.parametrize("empty", EMPTY)
@pytest.mark.parametrize("ending", ["", "_FILE"])
def test_an_empty_key_is_refused(environ, tmp_path, empty, ending):
    environ(**{PAYLOAD + ending: empty, f"CALLBOARD_CLUSTER_KEY{ending}": empty})
    with pytest.raises(InvalidArgument, match="unencrypted"):
        secret_of_environment(PAYLOAD)
    with pytest.raises(InvalidArgument, match="unsigned"):
        secret_of_environment("CALLBOARD_CLUSTER_KEY")
    with pytest.raises(InvalidArgument, match="unsigned"):
        Config({"app": "shop"}, os.environ, tmp_path).node_settings()


@pytest.mark.parametrize("name", ["store", "cluster_key"])
def test_an_empty_value_in_a_file_is_refused(private, tmp_path, name):
    with pytest.raises(InvalidArgument, match="must hold one line"):
        Config({}, {f"{SETTINGS[name].variable}_FILE": private("\n")}, tmp_path)
    private(f'{name} = ""', "callboard.toml")
    with pytest.raises(InvalidArgument, match=f"{name} in callboard.toml is empty"):
        Config({}, {}, tmp_path)


def test_a_template_may_leave_all_other_variables_empty(environ, tmp_path):
    optional = {name for name in VARIABLES if not name.startswith((STORE, PAYLOAD, "CALLBOARD_CLUSTER_KEY"))}
    environ(**dict.fromkeys(optional, ""))
    found = Config({"app": "shop"}, os.environ, tmp_path)
    assert found.node_settings() == Config({"app": "shop"}, {}, tmp_path).node_settings()
    assert [name for name in SETTINGS if found.get(name) is not None] == ["app"]
    assert address_of_environment("CALLBOARD_CLUSTER") == text_of_environment(RESULTS) == ""


def test_a_flag_makes_its_variable_irrelevant(tmp_path):
    variables = {STORE: "", "CALLBOARD_STORE_URL": URL, "CALLBOARD_QUEUE": "emails"}
    found = Config({"app": "shop", "store": URL, "queues": ("a:1",)}, variables, tmp_path)
    assert (found.node_settings().store, found.get("store_file")) == (URL, None)


@pytest.mark.parametrize(
    "name",
    [
        "CALLBOARD_STOER",
        "CALLBOARD_STOR",
        "CALLBOARD_STORES",
        "CALLBOARD_STORW",
        "CALBOARD_STORE",
        "CALBLOARD_STORE",
        "CALL_BOARD_STORE",
        "CALLBOARD__STORE",
        "CALLBOARD_STORE ",
        "callboard_store",
        "CALLBOARD_STORE_URL",
        "CALLBOARD_STORE_DSN",
        "CALLBOARD_STORE_PATH",
        "CALLBOARD_STORE_FIEL",
    ],
)
def test_a_near_miss_of_the_store_is_refused_unless_the_store_is_set_too(store_of, name):
    assert store_of(**{name: ""}) == ""
    with pytest.raises(UnknownOption, match=f"'{name}' .did you mean CALLBOARD_STORE ") as caught:
        store_of(**{name: "redis://:hunter2@host"})
    assert "hunter2" not in str(caught.value)
    assert store_of(CALLBOARD_STORE=URL) == URL


@pytest.mark.parametrize(
    "name", ["CALLBOARD_QUEUE", "CALLBOARD_LOGLEVEL", "CALLBOARD_TIMEOUT_SECONDS", "CALLBOARD_CLUSTERKEY"]
)
def test_a_near_miss_stops_a_node_but_not_those_who_do_not_read_it(tmp_path, name):
    found = Config({"app": "shop"}, {name: "5", STORE: URL}, tmp_path)
    assert found.store == URL
    with pytest.raises(UnknownOption, match=name):
        found.node_settings()


def test_a_near_miss_is_found_that_was_set_after_the_first_read(environ, monkeypatch):
    environ()
    assert secret_of_environment(PAYLOAD) == ""
    monkeypatch.setenv("CALLBOARD_PAYLOAD_KEYS", KEY)
    with pytest.raises(UnknownOption, match="CALLBOARD_PAYLOAD_KEYS"):
        secret_of_environment(PAYLOAD)


def of_services():
    """Return Kubernetes' variables for services that are named after callboard or one of its settings."""
    endings = "PORT", "SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_HTTP", "PORT_80_TCP", "PORT_80_TCP_ADDR"
    services = "CALLBOARD", "CALLBOARD_WEB", "CALLBOARD_API", "CALLBOARD_NODE", *VARIABLES
    return {f"{service}_{ending}": "tcp://10.0.0.7:80" for service in services for ending in endings}


def test_other_variables_are_no_near_misses():
    own = "API", "APP_URL", "APP_NAME", "RULE", "URL", "VERSION", "ENABLED", "DB_TIMEOUT", "CLUSTER_ID", "STORE_NAME"
    names = [*VARIABLES, *of_services(), *(f"CALLBOARD_{name}" for name in (*own, "CHILD", "NODE_STORE_FILE"))]
    assert {variable: found for variable in VARIABLES if (found := near_misses(variable, names))} == {}


def test_kubernetes_variables_are_not_listed_as_unknown(tmp_path):
    assert Config({}, of_services(), tmp_path).unknown_variables() == []


@pytest.mark.parametrize(
    "address",
    [
        "${DATABASE_URL}",
        "$DATABASE_URL",
        "%DATABASE_URL%",
        "${{ Postgres.DATABASE_URL }}",
        "sqlite:///${shop}.db",
        "sqlite:///$HOME/jobs.db",
        "postgresql://shop:hunter2@$(DB_HOST)/jobs",
        "postgresql://shop:${PASSWORD:-hunter2}@db/jobs",
    ],
)
def test_an_unexpanded_reference_is_refused(store_of, private, address):
    for variables in ({STORE: address}, {STORE: "", f"{STORE}_FILE": private(address)}):
        with pytest.raises(InvalidArgument, match="nothing has expanded") as caught:
            store_of(**variables)
        assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("password", ["pa$WORD", "$ECRET", "a$(b)", "%24%7BNAME%7D", "a${"])
def test_a_password_may_have_a_dollar(store_of, password):
    address = f"postgresql://%C3%A9:{password}@%2Frun%2Fpg/%D0%B1"
    assert store_of(CALLBOARD_STORE=address) == address


@pytest.mark.parametrize("line", ['store = "sqlite:///${SHOP}.db"', 'queues = ["${QUEUE}:5"]', 'node_id = "$(POD)"'])
def test_a_settings_file_expands_nothing(private, tmp_path, line):
    private(line, "callboard.toml")
    with pytest.raises(InvalidArgument, match=r"in callboard\.toml has a reference"):
        Config({}, {}, tmp_path)


def test_the_folder_of_results_must_have_arrived(environ):
    environ(CALLBOARD_RESULT="/srv/results")
    with pytest.raises(UnknownOption, match="did you mean CALLBOARD_RESULTS"):
        text_of_environment(RESULTS)
    environ(CALLBOARD_RESULTS="${DATA}/results")
    with pytest.raises(InvalidArgument, match="nothing has expanded"):
        text_of_environment(RESULTS)


@pytest.mark.parametrize("parse", [PayloadKeys.of, ClusterKeys.of, ApiKeys])
def test_each_kind_of_key_is_refused_in_quotes_or_unexpanded(parse):
    for text in (f'"{KEY}"', f"'{KEY}'\r", f'"{NEW},{KEY}"', f"'{NEW}', \"{KEY}\"", f'"{KEY},plain"', REFERENCE):
        with pytest.raises(InvalidArgument, match=r"in quotes|nothing has expanded") as caught:
            parse(text)
        assert KEY not in str(caught.value)
        assert REFERENCE not in str(caught.value)
    for text in (f'"{KEY}', f"{KEY}'", f"${KEY}", f"{KEY}${{A}}", f'"{KEY}",{KEY}', f'{KEY},"{KEY}"'):
        assert parse(text)


@pytest.mark.parametrize("form", ['"{}",plain', 'plain,"{}"'])
def test_plain_does_not_excuse_quotes(form):
    with pytest.raises(InvalidArgument, match="in quotes"):
        PayloadKeys.of(form.format(KEY))


SEALED_BY_1_5_0 = {
    f'"{KEY}"': "c16362315bc72e52843c546fb62d06fb9e05ec4d9801404330f211197f72868a34dde97550b95a9e1fa56364",
    f"'{KEY}'": "c16362310cf35ab7e96848d1522618919778bc2a02143fdb5a80b39bbcc0720abefc5282511c51e0b95a32f8",
    f'"{KEY}': "c16362315563402184435e82ad7f7b1b909296c385ccf80861a5226e6cff084fd6338d340ba8648972ac7704",
    REFERENCE: "c16362313efc4eef98cd8089ea2b0262f54f64443e7d24220f7c077900f8b04da4e7c2d29741adfd9b936a92",
}
"""A result by the key that sealed it. The third is the first key of a list that was in quotes as a whole."""


@pytest.mark.parametrize("old", SEALED_BY_1_5_0)
def test_what_such_a_key_has_sealed_stays_readable_while_it_is_replaced(old):
    first, then = (Encryptor(PayloadKeys.of(text)) for text in (f"{old},{KEY}", f"{KEY},{old}"))
    for keys in (first, then):
        assert keys.open(bytes.fromhex(SEALED_BY_1_5_0[old]), "result", "one") == b"DE00"
    assert first.seal(b"", "result", "one")[:8].hex() == SEALED_BY_1_5_0[old][:16], "older nodes read it"
    assert first.open(then.seal(b"x", "result", "one"), "result", "one") == b"x"


def test_a_redis_password_may_be_empty_but_not_in_quotes():
    with pytest.raises(InvalidArgument, match="QUEUE_REDIS_PASSWORD is in quotes") as caught:
        redis_address({"QUEUE_REDIS_PASSWORD": '"hunter2"'})
    assert "hunter2" not in str(caught.value)
    assert redis_address({"QUEUE_REDIS_PASSWORD": ""}) == "redis://localhost:6379/0"
    assert redis_address({"QUEUE_REDIS_PASSWORD": '"a'}) == "redis://:%22a@localhost:6379/0"
