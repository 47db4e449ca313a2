"""Run the driver on a site of its own."""

from __future__ import annotations

from tests import ledger
from tests.combinations.plan import SEED
from tests.reports import observer
from tests.rig.processes import ROOT
from tests.rig.site import empty_site


def play(folder, seed, scenarios, code=ROOT):
    """Play some scenarios of a seed; return the lines of the ledger.

    Args:
        folder: for the ledger and the logs.
        seed: of the plan.
        scenarios: their numbers, from 1.
        code: of the site.
    """
    (folder / "marks").mkdir(parents=True)
    environment = {
        "DJANGO_SETTINGS_MODULE": "tests.combinations.settings",
        SEED: str(seed),
        observer.FOLDER: str(folder),
    }
    with empty_site(folder, environment, code=code) as site:
        site.drive("tests.combinations.driver", *map(str, scenarios))
    return ledger.read(site.ledger)
