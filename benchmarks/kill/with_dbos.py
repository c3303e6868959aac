"""The charge as a step of a DBOS workflow, on SQLite."""

from pathlib import Path

from dbos import DBOS, SetWorkflowID

from benchmarks.kill.bank import ORDER, Bank


def serve(directory: Path, bank: Bank, *, is_restart: bool) -> str:
    """Place the order or recover it, and return the state of its charge."""
    DBOS(config={"name": "shop", "system_database_url": f"sqlite:///{directory}/dbos.db"})

    @DBOS.step()
    def charge(order: str) -> str:
        receipt = bank.find(order) if bank.case.has_lookup else None
        return receipt or bank.charge(order, idempotency_key=f"{DBOS.workflow_id}-{DBOS.step_id}")

    @DBOS.workflow()
    def take_payment(order: str) -> object:
        return charge(order)

    DBOS.launch()  # resumes interrupted workflows
    try:
        if not is_restart:
            with SetWorkflowID(ORDER):
                take_payment(ORDER)
        DBOS.retrieve_workflow(ORDER).get_result(polling_interval_sec=0.05)
    finally:
        DBOS.destroy()
    return "done"
