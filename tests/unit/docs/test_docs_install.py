"""The page on installing has every extra, and no other page installs from a clone."""

import configparser
import re

from kit import ROOT
from make_site import manual_pages


def test_the_table_names_each_extra_once():
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    extras = setup["options.extras_require"]
    table = (ROOT / "docs" / "install.md").read_text().partition("## Extras")[2]
    named = [name for cell in re.findall(r"^\| (`.*?) \|", table, re.MULTILINE) for name in re.findall("`(.*?)`", cell)]
    assert sorted(named) == sorted(extras)
    in_all = extras["all"].strip().removeprefix("callboard[").removesuffix("]").split(",")
    assert set(named[: named.index("all")]) == set(in_all)


def test_no_page_installs_from_the_current_folder():
    texts = {name: (ROOT / "docs" / name).read_text() for name in manual_pages(ROOT)}
    assert [name for name, text in texts.items() if re.search(r"pip install ['\"]?\.", text)] == []
