"""Take over a table that another job maintains: the trial and the switch.

The lower layers each have their part under the same name. `api.operations.adoption` creates the topic from the table
that `publishing.adoption` has examined, and `sources.adoption` finds where the old job stopped reading.
"""
