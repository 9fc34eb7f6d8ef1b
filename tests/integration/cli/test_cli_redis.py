"""Commands on a Redis that may lose jobs, as it does by default."""

from __future__ import annotations

import pytest
import servers
from clikit import Place


@pytest.mark.ci
def test_only_doctor_warns_that_jobs_may_be_lost(tmp_path):
    with servers.redis(appendonly=False) as server:
        place = Place(tmp_path)
        place.env["CALLBOARD_STORE"] = server.url
        for args in (["push", "send_email", "--arg", "to=x", "--app", "shop"], ["status"], ["failed", "list"]):
            assert "appendonly" not in place.run(*args).err
        checks = place.run("doctor", "--json").json
        assert [check["result"] for check in checks if "appendonly is off" in check["text"]] == ["note"]
        assert "nodes" in [check["subject"] for check in checks], "what comes after it is looked at"
