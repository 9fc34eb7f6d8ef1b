"""Previews are bounded, storable, and show no secret."""

from dataclasses import dataclass, field

import pytest

from callboard.core.codec import decode, encode
from callboard.core.monitoring.previews import preview, preview_arguments, without_passwords


@dataclass
class Login:
    user: str
    pin: str = field(repr=False)


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        ([{"X-Api-Key": "a", "tokens": 1}], [{"X-Api-Key": "***", "tokens": 1}]),
        ('{"password": "a"}', '{"password": "***"}'),
        ("redis://:p@ss@db/0", "redis://:***@db/0"),
        ("https://x/?next=/a?access_token=b&page=2", "https://x/?next=/a?access_token=***&page=2"),
        ("host=db password='a b' user=ada", "host=db password=*** user=ada"),
        ("Uid=ada;Pwd={a;b};Port=1", "Uid=ada;Pwd=***;Port=1"),
        ("pay(token=abc), as token==1 and max_tokens=5", "pay(token=***), as token==1 and max_tokens=5"),
        ("sent {'user': 'ada', 'password': 'it\\'s'}", "sent {'user': 'ada', 'password': '***'}"),
        ('401: {"access_token":"a b", "pwd": "/srv"}', '401: {"access_token":"***", "pwd": "/srv"}'),
        ('post(json={"token": token})', 'post(json={"token": token})'),
        ('got {"next":"/b?page_token=abc","n":17}', 'got {"next":"/b?page_token=***","n":17}'),
        ('got {"u":"http://h:80","mail":"a@b.c"}', 'got {"u":"http://h:80","mail":"a@b.c"}'),
        ('http://h:8000?mail=a@b.c, redis://:a?"b@h', "http://h:8000?mail=a@b.c, redis://:***@h"),
        ('id=1,token=a,b"c,status=failed', "id=1,token=***,status=failed"),
        ({"ssh_private_key": "a", "pwd": "/srv"}, {"ssh_private_key": "***", "pwd": "/srv"}),
        (Login("ada", "1"), {"user": "ada", "pin": "***"}),
        (KeyError("a"), "<KeyError>"),
        (b"abc", "<3 bytes>"),
    ],
)
def test_secrets_are_masked(value, shown):
    assert preview(value, 100) == shown


@pytest.mark.parametrize("margin", ["", "    | "], ids=["alone", "in a group"])
def test_a_traceback_keeps_its_code_but_for_literal_secrets(margin):
    text = (
        f'{margin}  File "shop.py", line 3, in pay\n'
        f'{margin}    charge(api_key=settings["KEY"], password="hunter2", url="/?token=hunter2")\n'
        f"{margin}    ~~~~~~^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^\n"
        f"{margin}ValueError: api_key=hunter2\n"
        f"{margin}    token=hunter2"
    )
    assert without_passwords(text) == text.replace('"hunter2"', "***").replace("hunter2", "***")


@pytest.mark.parametrize(
    "value",
    [
        'b"two words"',
        'SecretStr("two (words")',
        'SecretStr("""two words""")',
        'Secret[str](\n        "two words"\n    )',
        'SecretStr(decode("two words"))',
        'SecretStr("two words").get_secret_value()',
        "os.getenv('PW', default='two words')",
        'config("PW", cast=str)',
    ],
)
def test_a_traceback_hides_a_literal_secret_within_a_call(value):
    text = '  File "shop.py", line 3, in pay\n    charge(password={}, amount=total(cart))\n'
    assert without_passwords(text.format(value)) == text.format("***")


def test_any_arguments_have_a_small_storable_form():
    circle = []
    circle += [circle, circle]
    values = ["\ud800" * 10**5, circle, 10**5000, dict.fromkeys(range(10**4)), {(1, 2): 3}, "[" * 10**4, *range(20)]
    short = decode(encode(preview_arguments({f"a{at}": value for at, value in enumerate(values)}), max_bytes=1_000))
    assert (short["a0"][-1], short["a7"], short["…"]) == ("…", 1, "14 more")
