"""The provider that the processes of a deployment share."""

from pathlib import Path


def provider(stream: str, call: str) -> None:
    """Add a call to the order's ledger in the working directory."""
    with Path(f"{stream}.ledger").open("a") as file:
        print(call, file=file)


def ledger(stream: str) -> list[str]:
    path = Path(f"{stream}.ledger")
    return path.read_text().splitlines() if path.exists() else []
