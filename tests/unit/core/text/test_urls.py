"""libpq's form of an address."""

from __future__ import annotations

import pytest
from psycopg.conninfo import conninfo_to_dict

from callboard.config.addresses import canonical_url, mask_url
from callboard.core.errors import UnknownOption


@pytest.mark.parametrize(
    "text",
    [
        "host=db port=5433 dbname=shop user=app@example password=canary== sslmode=require",
        r"host = ::1  dbname='my shop' password='canary \' ://?#@' options='-c role=x'",
        "host=/cloudsql/a:b:c user=app",
        "host=a,b port=1,2 dbname=shop",
        "service=shop",
        "host=localhost port=5432",
        "hostaddr=127.0.0.1",
        "host=@abstract dbname=shop",
    ],
)
def test_it_means_what_it_means_to_libpq(text):
    url = canonical_url(text)
    assert conninfo_to_dict(url) == conninfo_to_dict(text)
    assert "canary" not in mask_url(url)


@pytest.mark.parametrize(
    "text",
    [
        "user=app;password=canary",
        "user= password=canary",
        "user=a password=b canary",
        "user=a password='canary",
        "user=a options= password=canary",
    ],
)
def test_a_malformed_one_is_refused_and_not_shown(text):
    with pytest.raises(UnknownOption) as caught:
        canonical_url(text)
    assert "canary" not in str(caught.value)
