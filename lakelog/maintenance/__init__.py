"""Operations on several tables of a topic: create, configure, truncate, erase, repair, upgrade and delete.

An operation first commits an *intent* to the log, so that the next writer can finish it after a crash (intents.py).
"""
