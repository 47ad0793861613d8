"""Tests the script of the role ups with a UPS whose states are given. tests/ansible/roles/nodes uses NUT."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

import jinja2
import pytest

COLLECTION = Path(__file__).parents[3] / "playbooks/collections/ansible_collections/scrap/cluster"
#: Each pause of the script moves the UPS to its next state.
PROGRAMS = """
upsc() { head -n 1 states | cut -d : -f "$([ "$2" = ups.status ] && echo 1 || echo 2)"; }
sleep() { sed -i 1d states && [ -s states ] || exit 9; }
scrapctl() { echo "$3${6:+ $6}" | sed 's/ 15s//' >>reports; }
"""


@pytest.mark.parametrize(
    ("event", "states", "reports"),
    [
        ("onbatt", ["OB:1200", "OB:400", "OL:400"], ["onbatt 1200s", "onbatt 400s"]),
        ("onbatt", ["OB:900", ":", "OB LB:90", "FSD OB LB:80"], ["onbatt 900s", "lowbatt 90s"]),
        ("onbatt", ["OB CAL:1200", "OB LB CAL:100", "OL CHRG:100"], ["online"]),
        ("onbatt", ["CAL OB:1200", "OB:700", "OL:700"], ["online", "onbatt 700s"]),
        ("lowbatt", ["OB LB CAL:100"], ["online"]),
        ("lowbatt", ["FSD OB LB CAL:100"], ["lowbatt 100s"]),
        ("online", ["OL:100"], ["online"]),
    ],
)
def test_script_reports_power_failures_and_their_runtime(
    event: str, states: list[str], reports: list[str], tmp_path: Path
) -> None:
    """A calibration is no power failure. The script ends with the failure."""
    environment = jinja2.Environment(trim_blocks=True)  # noqa: S701
    environment.filters.update(quote=shlex.quote, bool=bool)
    template = environment.from_string(
        (COLLECTION / "roles/ups/templates/scrap-power.j2").read_text()
    )
    script = template.render(
        ups_device="ups",
        ups_config_dir=".",
        ups_node="ada",
        ups_poll_seconds=5,
        ups_secondary_seconds=0,
    )
    (tmp_path / "scrap.pass").touch()
    (tmp_path / "states").write_text("".join(f"{state}\n" for state in states))
    subprocess.run(["/bin/sh", "-c", PROGRAMS + script, "sh", event], cwd=tmp_path, check=True)
    assert (tmp_path / "reports").read_text().splitlines() == reports
