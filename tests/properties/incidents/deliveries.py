"""Draw the changes that a source delivers.

Deliveries often change the same few keys. Each also has a key of its own, so that readers can always see whether it is
in effect. A quantity is 100 times the number of its delivery plus its key, except in dumps.
"""

from dataclasses import replace

from tests.properties.incidents.model import Change, find_winners
from tests.properties.incidents.options import UNWANTED
from tests.properties.incidents.sources import CURRENT_ROWS, DUMPS, FILES, LAST_BATCH, ORDERED, UNORDERED

SHARED_KEYS = range(6)
FIRST_OWN_KEY = 10


def deliver(model, random):
    """Add a delivery. It often has a change of an erased key, which must stay out unless it is new."""
    number = len(model.deliveries)
    source = model.source
    erased_keys = {erasure.key for erasure in model.erasures}
    keys = [key for key in SHARED_KEYS if key not in erased_keys]
    if source.kind == DUMPS:
        changes = _draw_dump(random, keys)
    elif source.keeps == CURRENT_ROWS:
        changes = _draw_transaction(model, random, keys)
    else:
        changes = _draw_events(random, keys, number)
    changes.append(_build_change(number, FIRST_OWN_KEY + number, 1000 * (number + 1)))

    old = []
    for key, rev, next_delivery in model.erasures if source.keeps != CURRENT_ROWS else ():
        if source.keeps == FILES and source.kind != DUMPS and number > next_delivery:
            # The person has joined again.
            changes.append(_build_change(number, key, 1000 * (number + 4) + number))
        elif source.kind != UNORDERED or source.keeps == LAST_BATCH:
            # The revision shows that this is old. So does being in a dump or an overwrite.
            old.append(_build_change(number, key, rev))
    return replace(model, deliveries=(*model.deliveries, (*changes, *old)), erased=model.erased.union(old))


def list_unwanted(model):
    """Map each option that keeps rows out to such a row of the newest delivery. The model never has them."""
    number = len(model.deliveries) - 1
    return {
        option: Change(100 * number + digits, 100 * number + digits, 1000 * (number + 1), "U")
        for option, digits in UNWANTED.items()
        # A database is first copied before its table's options can be set.
        if option in model.options and number
    }


def _build_change(number, key, rev, op="U"):
    return Change(key, 100 * number + key, rev, op)


def _draw_dump(random, keys):
    """With two values, a dump often agrees with the one before it, and the log then has no record for the key."""
    return [Change(key, random.choice((10, 20)), 0, "U") for key in random.sample(keys, len(keys) - 1)]


def _draw_events(random, keys, number):
    """Revisions are unique, and often lower than earlier ones. The first delivery shows ``init`` a delete."""
    operations = random.choices("UUUD", k=4) if number else "UUUD"
    return [
        _build_change(number, key, 1000 * (number + random.randrange(4)) + number, operation)
        for key, operation in zip(random.sample(keys, min(len(keys), 4)), operations, strict=False)
    ]


def _draw_transaction(model, random, keys):
    """Update a row, and perhaps delete another. A table of current rows has no late change."""
    number = len(model.deliveries)
    current = find_winners(ORDERED, [change for changes in model.deliveries for change in changes])
    present = [key for key in keys if key in current and current[key].op != "D"]
    chosen = random.sample(present, min(len(present), 3))
    operations = dict(zip(chosen, ["U", *random.choices("UD", k=2)], strict=False))
    operations |= dict.fromkeys((key for key in keys if key not in present), "U")
    return [_build_change(number, key, 1000 * (number + 1), operation) for key, operation in operations.items()]
