"""Wagtail, on Django's tasks: the search index, purges of a front-end cache, and the deletion of files."""

import io
from pathlib import Path

import django
import PIL.Image
import pytest
import requests
from appkit import SITE, SLOTS, Node, WebServer, failed_when_idle, serving
from django.core.wsgi import get_wsgi_application

django.setup()

from django.contrib.auth.models import User
from wagtail.images.models import Image
from wagtail.models import Page

LOGIN = {"username": "editor", "password": "only for tests"}


@pytest.fixture(scope="module", autouse=True)
def node():
    with Node(f"python manage.py callboard node --queue default:{SLOTS}") as started:
        yield started


@pytest.fixture(scope="module", autouse=True)
def purged():
    """Serve the site behind a cache that records its purges."""
    wagtail, paths = get_wsgi_application(), set()

    def application(environ, start_response):
        if environ["REQUEST_METHOD"] != "PURGE":
            return wagtail(environ, start_response)
        paths.add(environ["PATH_INFO"])
        start_response("200 OK", [])
        return []

    with serving(WebServer(application)):
        yield paths


@pytest.fixture(scope="module")
def browser():
    User.objects.create_superuser(**LOGIN)
    with requests.Session() as session:
        session.get(f"{SITE}/admin/login/")
        post(session, "login/", LOGIN)
        yield session


def post(browser, path: str, fields: dict, **files) -> None:
    answer = browser.post(
        f"{SITE}/admin/{path}",
        {**fields, "csrfmiddlewaretoken": browser.cookies["csrftoken"]},
        files=files,
        allow_redirects=False,
    )
    assert answer.status_code == 302, answer.text


def publish_ten(browser, word: str) -> set[str]:
    """Return the new pages' paths."""
    for number in range(10):
        post(
            browser,
            f"pages/add/home/homepage/{Page.objects.get(slug='home').pk}/",
            {"title": f"{word} {number}", "slug": f"{word}-{number}", "action-publish": "1"},
        )
    return {f"/{word}-{number}/" for number in range(10)}


def test_published_pages_are_indexed_and_purged(browser, purged):
    paths = publish_ten(browser, "heron")
    assert failed_when_idle() == []
    assert Page.objects.search("heron").count() == 10
    assert paths <= purged


def test_an_image_is_indexed_and_its_file_deleted(browser):
    PIL.Image.new("RGB", (60, 60)).save(data := io.BytesIO(), "PNG")
    post(browser, "images/add/", {"title": "robin"}, file=("robin.png", data.getvalue()))
    assert failed_when_idle() == []
    (image,) = Image.objects.search("robin")
    assert Path(image.file.path).exists()
    post(browser, f"images/{image.pk}/delete/", {})
    assert failed_when_idle() == []
    assert not Path(image.file.path).exists()


def test_a_kill_loses_nothing(browser, node, purged):
    with node.killed_at_write_to("wagtailsearch_indexentry"):
        paths = publish_ten(browser, "swift")
    assert failed_when_idle() == []
    assert Page.objects.search("swift").count() == 10
    assert paths <= purged
