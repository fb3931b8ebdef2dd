"""The limits of a new topic. See `topic_defaults`."""

from lakelog.model.topic_defaults import choose_limits as choose_limits
