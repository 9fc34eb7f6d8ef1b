"""A live update finds the form that somebody is filling in by its id."""

from __future__ import annotations

import re
from importlib.resources import files

NOT_UPDATED = {"ask.html", "base.html", "failed.html", "restart.html", "signin.html"}


def test_each_form_with_a_field_has_an_id():
    templates = [one for one in (files("callboard.web") / "templates").iterdir() if one.name not in NOT_UPDATED]
    forms = [form for one in templates for form in re.findall(r"(?s)<form.*?</form>", one.read_text())]
    typed_in = [form for form in forms if re.search(r'<textarea|<input(?! type="hidden")', form)]
    assert typed_in
    assert [form for form in typed_in if not re.match(r'<form[^>]* id="', form)] == []
