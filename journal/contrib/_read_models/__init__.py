"""`sql.ReadModel`: a projection into SQL tables.

`model` has the public class, and `projection` its consumer. `checkpoints` decides whether the tables may be continued
or must be reset, and keeps the saved cursor from getting ahead of them. The other modules use the application's
database: `tables` runs the transactions, `resets` applies the option `reset`, `dependents` keeps that from damaging
other tables, and `connections` opens and closes the connections. `names` finds the names of tables in SQL.
"""
