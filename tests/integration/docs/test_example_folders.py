"""Users copy an example's folder, so it must not need anything else from the repository."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.conftest import ROOT

EXAMPLES = ROOT / "docs/examples"

# Some files start a server or a worker, so this runs only the import statements of each. It takes all folders in one
# process, because most of the time goes into importing their dependencies.
IMPORT_EACH_COPY = """
import ast, os, sys
from pathlib import Path

import journal

sys.modules.update(docs=None, tests=None)  # An editable installation would find them.
for home in sorted(Path.cwd().iterdir()):
    (folder,) = home.iterdir()
    package = folder.name if (folder / "__init__.py").exists() else None
    os.chdir(home if package else folder)
    sys.path.insert(0, os.getcwd())
    for file in sorted(folder.rglob("*.py")):
        imports = [node for node in ast.parse(file.read_bytes()).body if isinstance(node, ast.Import | ast.ImportFrom)]
        exec(compile(ast.Module(imports, []), file, "exec"), {"__package__": package})
    del sys.path[0]
    for name, module in list(sys.modules.items()):
        if module and Path(vars(module).get("__file__") or "").is_relative_to(home):
            del sys.modules[name]
    print(folder.name)
"""


def test_each_example_imports_from_a_copy_of_its_folder(tmp_path: Path) -> None:
    names = sorted({file.parent.name for file in EXAMPLES.glob("*/*.py")})
    for name in names:
        shutil.copytree(EXAMPLES / name, tmp_path / name / name)
    (tmp_path / "badges/badges").mkdir(parents=True)
    shutil.copy(EXAMPLES / "badges.py", tmp_path / "badges/badges")
    settings = dict.fromkeys(["DATABASE_URL", "SECOND_DATABASE_URL", "CRM_URL"], "postgresql:///unused")

    done = subprocess.run(
        [sys.executable, "-c", IMPORT_EACH_COPY],
        cwd=tmp_path,
        env=os.environ | settings | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stderr
    assert done.stdout.split() == sorted([*names, "badges"])


def test_shop_and_billing_have_the_same_payments_module() -> None:
    """Otherwise a fix could reach only one of the copies."""
    assert (EXAMPLES / "shop/payments.py").read_bytes() == (EXAMPLES / "billing/payments.py").read_bytes()
