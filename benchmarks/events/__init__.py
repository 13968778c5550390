"""`python -m benchmarks events`: compares redpaxos with PostgreSQL as the store of an event-sourced application.

Both have three copies, acknowledge an append once two have synced it, and are used through their Python clients.

stores      the two systems
comparison  the rounds, and their table
"""
