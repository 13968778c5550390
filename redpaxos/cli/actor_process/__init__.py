"""The processes of `redpaxos actor run` and `redpaxos consumer run --handler`.

Both
    base        handles signals, and shuts down
    loading     imports a user's code, and reports its errors
    user_code   warns if an installed copy hides that code, and enables the loggers that it has disabled
    causes      says why the process fails, however that code has configured logging
    stopping    stops all Pykka actors and the process, even if some of them hang

`actor run`
    process     starts the actor, and waits for a signal or a failure
    network     gives the actor the command's options, and starts its node only after its constructor

`consumer run --handler`
    worker          starts the actors or an event loop, a client and a worker, and waits for a signal or a failure
    handlers        checks the actor class or the function, and creates a class for a plain function
    module_context  gives the calls the context variables and decimal settings of the handler's module
    asyncio_thread  the event loop for a handler or a dead letter that is an `async def`
    tasks           runs the asyncio client's worker on that loop
    monitoring      the probes and the metrics
"""
