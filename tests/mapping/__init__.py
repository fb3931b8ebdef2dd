"""Mapping, schema drift and files of messages."""
