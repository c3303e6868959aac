"""Add the time of each booking, which version 2 of the read model fills in."""

import sqlalchemy as sa
from alembic import op

revision = "0002"
down_revision = "0001"


def upgrade() -> None:
    # Allow NULL, because version 1 inserts rows until it is replaced.
    op.add_column(
        "sales",
        sa.Column("booked_at", sa.DateTime(timezone=True), nullable=True),
    )


def downgrade() -> None:
    op.drop_column("sales", "booked_at")
