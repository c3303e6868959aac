"""Create the table of sales."""

import sqlalchemy as sa
from alembic import op

revision = "0001"
down_revision = None


def upgrade() -> None:
    op.create_table(
        "sales",
        sa.Column("booking", sa.String, primary_key=True),
        sa.Column("seat", sa.String, nullable=False),
        sa.Column("status", sa.String, nullable=False),
        sa.Column("cents", sa.Integer),
        sa.Column("charge", sa.String),
        sa.Column("refund", sa.String),
    )


def downgrade() -> None:
    # The checkpoint remains, so rebuild the read model if you upgrade again.
    op.drop_table("sales")
