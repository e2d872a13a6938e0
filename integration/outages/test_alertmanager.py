"""Compare meshkit's messages with those that the real Alertmanager sends for the same alerts."""

import json
import re
import subprocess
import threading
import time
from dataclasses import replace
from http.server import ThreadingHTTPServer

import pytest
from outages.server_program import STATE, Handler

from linux_only import require_programs
from meshkit.base.pod.pod_http import request
from meshkit.lab.lab_processes import wait_until
from meshkit.probes.pod.outages.outage_notifications import Sender

PROGRAM = "prometheus-alertmanager"


@pytest.fixture
def alerts_url(tmp_path):
    require_programs(PROGRAM)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as hook:
        threading.Thread(target=hook.serve_forever, daemon=True).start()
        route = {"receiver": "meshkit", "group_by": ["..."], "group_wait": "0s", "group_interval": "1s"}
        receiver = {"name": "meshkit", "webhook_configs": [{"url": f"http://127.0.0.1:{hook.server_port}/"}]}
        (tmp_path / "config").write_text(json.dumps({"route": route, "receivers": [receiver]}))
        options = "--config.file=config", "--storage.path=.", "--web.listen-address=127.0.0.1:0"
        argv = ["setpriv", "--pdeathsig=KILL", PROGRAM, *options, "--cluster.listen-address="]
        with subprocess.Popen(argv, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as process:
            try:
                found = next(
                    filter(None, (re.search(r"address=(127\.0\.0\.1:[1-9]\d+)", line) for line in process.stderr))
                )
                yield f"http://{found[1]}/api/v2/alerts"
            finally:
                process.kill()
                hook.shutdown()


def test_both_messages_equal_those_of_alertmanager(alerts_url):
    firing = Sender("aks", "mesh", "").create_test(time.time() - 60)
    for message in (firing, replace(firing, ended=firing.began + 30)):
        ours = message.as_alertmanager()
        body = json.dumps([{key: value for key, value in ours["alerts"][0].items() if value}]).encode()
        assert request(alerts_url, "POST", body=body, headers={"Content-Type": "application/json"}).status == 200
        wait_until(lambda: bool(STATE["messages"]), 60, "Alertmanager's message", poll_s=0.1)
        theirs = STATE["messages"].pop()

        assert len(theirs["alerts"][0].pop("fingerprint")) == len(ours["alerts"][0].pop("fingerprint"))
        assert {key: theirs[key] for key in ours} | {"externalURL": ""} == ours
