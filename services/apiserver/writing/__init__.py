"""The write path: from a decoded request to one transaction of the store.

Writes use optimistic concurrency. Each is expressed as a *decision*: a synchronous function that
takes the stored object and returns `Store`, `Remove` or `Leave`. If another write changes the
object before the result is committed, the decision is made again on the newer object.

    registry          the entry points: create, update, patch, apply and delete
    updating          the decision of an update, patch or apply
    removal           the decision of a delete
    preparing         defaulting and validation
    ownership         managedFields
    reviewing         runs admission plugins before and after a decision
    transact          commits a decision, and retries on conflicts
    decision_runner   lets a decision wait for a conversion webhook, or move to a thread
"""
