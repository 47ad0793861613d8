"""Tests the modules."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from collections.abc import Callable

    from conftest import Scrapctl

MODULES = "ansible_collections.scrap.cluster.plugins.modules"
GRAIN = {"kind": "Grain", "name": "web"}
CHANGE = {"pointer": "/spec/running", "before": False, "after": True}
UPDATED = {"changed": True, "items": [{**GRAIN, "action": "updated", "changes": [CHANGE]}]}
UNCHANGED = {"changed": False, "items": [{**GRAIN, "action": "unchanged"}]}
FILMS = {"metadata": {"name": "films"}, "spec": {"adopt": {}}, "status": {"state": "pending"}}


def run(module: str, scrapctl: Scrapctl, **options: Any) -> dict[str, Any]:  # noqa: ANN401
    """Run a module and return its result."""
    options["scrapctl_path"] = str(scrapctl.path)
    data = json.dumps({"ANSIBLE_MODULE_ARGS": options})
    command = [sys.executable, "-m", f"{MODULES}.{module}"]
    done = subprocess.run(command, input=data, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    result: dict[str, Any] = json.loads(done.stdout)
    return result


def prints(value: Any, status: int = 0) -> str:  # noqa: ANN401
    """Return a script that prints a value as JSON."""
    return f"cat <<'END'\n{json.dumps(value)}\nEND\nexit {status}"


def answers(cases: dict[str, str]) -> str:
    """Return a script that runs the first case whose words are among its arguments."""
    lines = "".join(f'*"{words}"*) {script};;\n' for words, script in cases.items())
    return f"case $* in {lines}*) exit 2;; esac"


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"src": "grains/"}, "--file grains/"),
        ({"src": ["a", "b"], "recursive": True}, "--file a --file b --recursive"),
        ({"src": "a", "prune": "app=x", "timeout": "5m"}, "--file a --prune app=x --timeout 5m"),
        ({"src": "a", "wait": False}, "--file a --no-wait"),
        ({"src": "a", "wait": False, "_ansible_check_mode": True}, "--file a --dry-run"),
        ({"manifests": [{"kind": "Grain"}], "server": ["ada"]}, "--file -"),
    ],
)
def test_apply_passes_its_options(
    scrapctl: Callable[[str], Scrapctl], options: dict[str, Any], words: str
) -> None:
    """Each option has its equivalent."""
    fake = scrapctl(prints(UNCHANGED))
    assert run("apply", fake, **options)["changed"] is False
    assert fake.calls()[0].endswith(f"-o json apply {words}")


def test_apply_reports_changes(scrapctl: Callable[[str], Scrapctl]) -> None:
    """The result shows what has changed, also if a grain cannot run."""
    applied = run("apply", scrapctl(prints(UPDATED)), src="a")
    assert applied["changed"] is True
    assert applied["diff"][0]["before"] == "/spec/running: false\n"
    assert applied["diff"][0]["after"] == "/spec/running: true\n"
    failed = run("apply", scrapctl("echo 'error: web fails' >&2\n" + prints(UPDATED, 8)), src="a")
    assert (failed["failed"], failed["changed"], failed["msg"]) == (True, True, "error: web fails")


def test_apply_sends_manifests_as_documents(scrapctl: Callable[[str], Scrapctl]) -> None:
    """Values need no quotes of YAML."""
    manifests = [{"kind": "Grain", "metadata": {"name": "a: b"}}, {"kind": "Policy"}]
    fake = scrapctl('[ "$(cat)" = "$EXPECTED" ] || exit 1\n' + prints(UNCHANGED))
    text = "---\n" + "\n---\n".join(json.dumps(manifest) for manifest in manifests)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("EXPECTED", text)
        assert "failed" not in run("apply", fake, manifests=manifests)


def test_apply_passes_variables_and_hides_them(scrapctl: Callable[[str], Scrapctl]) -> None:
    """The values are neither arguments nor part of the result."""
    variables = {"A": "hush $HOME", "B": 8080, "C": True, "D": None}
    script = (
        '[ "$A|$B|$C|${D-unset}" = \'hush $HOME|8080|true|\' ] && echo "wrong size $A" >&2; exit 2'
    )
    fake = scrapctl(script)
    result = run("apply", fake, src="compose.yaml", variables=variables)
    assert result["msg"].startswith("wrong size")
    assert "hush" not in json.dumps([result, fake.calls()])


@pytest.mark.parametrize(
    ("spec", "urls", "message"),
    [
        ({}, {"other": "https://example.org/hush"}, "has no Notifier other"),
        ({"secret": "own"}, {"phone": "https://example.org/hush"}, "remove `spec.secret`"),
        ({}, {"phone": "example.org/hush"}, "does not begin with a URL"),
        ({}, {"phone": None}, "does not begin with a URL"),
    ],
)
def test_apply_rejects_wrong_notifier_urls(
    scrapctl: Callable[[str], Scrapctl], spec: dict[str, str], urls: dict[str, Any], message: str
) -> None:
    """The message does not contain the value."""
    manifests = [{"kind": "Notifier", "metadata": {"name": "phone"}, "spec": spec}]
    result = run("apply", scrapctl("exit 1"), manifests=manifests, notifier_urls=urls)
    assert message in result["msg"]
    assert "hush" not in json.dumps(result)


def test_apply_removes_only_unused_secrets_of_its_notifier(
    scrapctl: Callable[[str], Scrapctl],
) -> None:
    """Secrets of grains and of other notifiers stay, and no URL is an argument."""
    old, of_grain, shared = (f"notifier-phone-{digit * 16}" for digit in "012")
    names = [old, of_grain, shared, "notifier-phone", f"notifier-mail-{'3' * 16}"]
    secrets = [{"name": name, "grains": ["web"] if name == of_grain else []} for name in names]
    notifiers = [{"metadata": {"name": "tablet"}, "spec": {"secret": shared}}]
    cases = {"secret ls": secrets, "notify ls": notifiers, "json apply": UNCHANGED, "secret": None}
    fake = scrapctl("cat >/dev/null\n" + answers({key: prints(it) for key, it in cases.items()}))
    manifests = [{"kind": "Notifier", "metadata": {"name": "phone"}, "spec": {}}]
    result = run("apply", fake, manifests=manifests, notifier_urls={"phone": "https://a/hush"})
    assert [call.split()[-1] for call in fake.calls() if "secret rm" in call] == [old]
    assert "hush" not in json.dumps([result, fake.calls()])


def test_info_returns_a_critical_cluster(scrapctl: Callable[[str], Scrapctl]) -> None:
    """The exit status of `scrapctl status` is no failure of the module."""
    fake = scrapctl(prints({"health": "critical"}, 1))
    assert run("info", fake, gather=["cluster"])["cluster"] == {"health": "critical"}
    denied = run("info", scrapctl("echo 'error: denied' >&2; exit 4"), gather=["nodes"])
    assert (denied["failed"], denied["msg"]) == (True, "error: denied")


def test_wait_names_the_conditions_that_do_not_hold(scrapctl: Callable[[str], Scrapctl]) -> None:
    """A degraded cluster is enough unless the option `healthy` is set."""
    fake = scrapctl(prints({"leader": "ada", "health": "degraded", "reasons": ["ben is gone"]}))
    assert "failed" not in run("wait", fake, timeout=0)
    assert "degraded; ben is gone" in run("wait", fake, healthy=True, timeout=0)["msg"]


def test_token_is_not_created_in_check_mode(scrapctl: Callable[[str], Scrapctl]) -> None:
    """The previous token stays valid."""
    result = run("token", scrapctl("exit 1"), name="a", role="viewer", _ansible_check_mode=True)
    assert (result["changed"], result["bearer"]) == (True, "")


@pytest.mark.parametrize(
    ("state", "mount", "late"),
    [
        ("running", {"name": "films"}, ["web", "films"]),
        ("running", {"name": "films", "readOnly": True}, ["web"]),
        ("running", {"directory": "films"}, ["web"]),
        ("stopped", {"name": "films"}, []),
    ],
)
def test_wait_requires_fresh_copies_of_data_that_can_change(
    scrapctl: Callable[[str], Scrapctl], state: str, mount: dict[str, Any], late: list[str]
) -> None:
    """Without a writer, the module lists no volumes, which an older cluster would refuse."""
    status = {"state": state, "node": "ada", "copies": [{"node": "ben", "lagMs": None}]}
    web = {"metadata": {"name": "web"}, "spec": {"volumes": [mount]}, "status": status}
    volumes = [{"metadata": {"name": name}, "status": status} for name in ("films", "idle")]
    ada = {"metadata": {"name": "ada"}, "status": {"state": "online", "facts": {"version": "1"}}}
    cases = {"status": {"leader": "ada"}, "/v1/nodes": ada, "volume ls": volumes, "ls": [web]}
    fake = scrapctl(answers({words: prints(it) for words, it in cases.items()}))
    message = run("wait", fake, node="ada", fresh=True, timeout=0).get("msg", "")
    assert re.findall(r"the copy of (\w+)", message) == late
    assert any("volume ls" in call for call in fake.calls()) == ("films" in late)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"state": "absent"}, "rm films --yes"),
        ({"state": "released", "timeout": "5m"}, "release films --yes --timeout 5m"),
        ({"state": "released", "_ansible_check_mode": True}, "release films --yes --dry-run"),
    ],
)
def test_volume_is_removed_or_released(
    scrapctl: Callable[[str], Scrapctl], options: dict[str, Any], words: str
) -> None:
    """The module never purges."""
    fake = scrapctl(answers({"volume ls": prints([FILMS]), "--yes": "true"}))
    assert run("volume", fake, name="films", **options)["changed"] is True
    assert fake.calls()[1].endswith(f"-o json volume {words}")


@pytest.mark.parametrize(
    ("state", "cases", "message"),
    [
        ("released", {"--trashed": prints([FILMS]), "volume ls": prints([])}, "in the trash"),
        ("absent", {"volume ls": prints([FILMS]), "rm": prints({"refused": "used"}, 1)}, "used"),
        ("present", {"volume ls": prints([FILMS]), "apply": prints(UNCHANGED)}, "has no node"),
    ],
)
def test_volume_fails_if_it_does_not_reach_its_state(
    scrapctl: Callable[[str], Scrapctl], state: str, cases: dict[str, str], message: str
) -> None:
    """In these cases, scrapctl prints no error."""
    result = run("volume", scrapctl(answers(cases)), name="films", state=state)
    assert result["failed"] is True
    assert message in result["msg"]
