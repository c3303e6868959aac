"""The modules to mutate, and their tests."""

import pathlib
from typing import Final

ROOT: Final = pathlib.Path(__file__).resolve().parents[3]

RECOVERY_TESTS: Final = (
    "contract/recovery/test_recover*.py",
    "contract/maintenance/test_compact.py",
    "contract/effects/test_late_requests.py",
    "contract/test_corruption.py",
)
EFFECT_TESTS: Final = tuple(
    f"contract/**/test_{name}.py"
    for name in (
        *("effect", "run_effect", "reconcile", "*requests", "resolve_clear", "history_effects"),
        *("recover", "prune", "logs", "arguments", "concurrency", "effect_races", "runtime"),
    )
)
JOB_TESTS: Final = (
    "contract/jobs/test_*.py",
    "contract/app/test_*.py",
    "cli/test_incidents.py",
    "cli/test_operating.py",
    "store/test_migration.py",
)
JOB_MODULES: Final = [
    f"{package}.{path.stem}"
    for package in ("journal._core.jobs", "journal.app.worker")
    for path in sorted(ROOT.joinpath(*package.split(".")).glob("[!_]*.py"))
]
TESTS: Final = {
    "recovery.decisions": ("unit/test_decisions.py", *EFFECT_TESTS),
    "recovery.intents": RECOVERY_TESTS,
    "recovery.window": RECOVERY_TESTS,
    "recovery.walker": RECOVERY_TESTS,
    "journal._core.recover": (*RECOVERY_TESTS, "contract/maintenance/test_prune.py", "contract/test_logs.py"),
    "journal._core.effects.ledger": ("unit/test_decisions.py", *EFFECT_TESTS),
    "journal._core.effects.protocol": EFFECT_TESTS,
    "journal._core.maintenance.resolution": (
        "contract/maintenance/test_resolve_clear.py",
        "contract/maintenance/test_backup.py",
        "contract/maintenance/test_prune.py",
        "contract/app/test_admin.py",
        "contract/effects/test_late_requests.py",
    ),
    "journal._core.effects.steps": (
        "contract/effects/test_step.py",
        "contract/maintenance/test_prune.py",
        "contract/test_readonly.py",
        "contract/app/test_effects.py",
    ),
    **dict.fromkeys(JOB_MODULES, JOB_TESTS),
}
"""The modules to mutate, and patterns for their files in `tests`."""


def path_of(module: str) -> pathlib.Path:
    return ROOT.joinpath(*module.split(".")).with_suffix(".py")


def tests_of(module: str) -> list[pathlib.Path]:
    return [path for pattern in TESTS[module] for path in sorted((ROOT / "tests").glob(pattern))]
