"""The site has every page and every public name. test_docs_search.py builds it, and tries it in a browser."""

from __future__ import annotations

import importlib
import re
import runpy
from types import ModuleType, SimpleNamespace

import pytest
from kit import ROOT

import callboard

site = SimpleNamespace(**runpy.run_path(str(ROOT / "tools" / "docs" / "make_site.py")))


@pytest.fixture
def root(tmp_path):
    site.write(
        tmp_path,
        {
            "docs/index.md": b"# shop\n\nA small\nshop.\n\n## Jobs\n\n| [Old](old.md) | its subject |\n",
            "docs/old.md": b"# Old\n[a](../examples/a/README.md#run) [b](internals/b.md#why) `[c](c.md)` [`d`](new.md)",
            "docs/new.md": b"# A new page\n",
            "docs/reference/api.md": b"# API\n| Queues | `Old` |\n",
            "docs/internals/b.md": b"",
            "examples/a/README.md": b"[back](../../docs/old.md) [code](run.py)",
            "examples/a/run.py": b"",
            "bootstrap/__init__.py": b"from a import Old as Old, New as New, private\n",
        },
    )
    return tmp_path


def test_every_public_name_is_in_the_reference_once():
    public = {f"callboard.{name}" for name in dir(callboard) if not isinstance(getattr(callboard, name), ModuleType)}
    for module in ("testing", "messages", "web", "django"):
        public |= {f"callboard.{module}.{name}" for name in importlib.import_module(f"callboard.{module}").__all__}
    listed = [name for names in site.subjects(ROOT).values() for name in names]
    assert (public | {"callboard.sentry.instrument", "callboard.tracing.instrument"}) - set(listed) == set()
    assert len(listed) == len(set(listed))
    assert {name.split(".")[1] for name in listed if name.count(".") == 1} <= set(dir(callboard))


def test_llms_txt_links_to_every_page():
    linked = set(re.findall(r"\]\((\S+\.md)\)", site.llms_txt(ROOT)))
    assert set(site.manual_pages(ROOT)) - linked == {"index.md"}
    assert linked <= site.collect(ROOT).keys()


@pytest.mark.parametrize(("prefixes", "words_max"), [(("tutorial", "jobs/"), 8_000), ("", 67_200)])
def test_the_manual_stays_short(prefixes, words_max):
    pages = [page for page in site.manual_pages(ROOT) if page.startswith(prefixes)]
    assert 0 < sum(len(site.read(ROOT / "docs" / page).split()) for page in pages) <= words_max


def test_a_page_or_name_that_nobody_listed_is_in_the_site(root):
    assert site.subjects(root) == {"Queues": ["callboard.Old"], "Other names": ["callboard.New"]}
    assert {"A new page": "new.md"} in site.navigation(site.contents(root), {})[-1]["More"]
    assert site.llms_txt(root).startswith("# shop\n\n> A small shop.\n\n## Jobs\n\n- [Old](old.md): its subject\n")


def test_links_follow_the_files_into_the_site(root):
    files = site.collect(root)
    assert files["old.md"] == (
        b"# Old\n[a](examples/a/README.md#run) b (`docs/internals/b.md` in the repository) `[c](c.md)` [`d`](new.md)"
    )
    assert files["examples/a/README.md"] == b"[back](../../old.md) [code](run.py)"
    assert "examples/a/run.py" in files


def test_a_link_to_nothing_stops_the_build(root):
    (root / "docs" / "internals" / "b.md").unlink()
    with pytest.raises(SystemExit, match=r"docs/old\.md links to docs/internals/b\.md"):
        site.collect(root)


def test_the_build_replaces_no_other_folder(root):
    with pytest.raises(SystemExit, match="not an earlier build"):
        site.build(root, root / "examples")
