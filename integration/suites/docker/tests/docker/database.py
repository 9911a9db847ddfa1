"""A database for a test suite, by Testcontainers for Python. Prints `ok` at the end."""

from testcontainers.community.redis import RedisContainer

with RedisContainer("redis:7") as redis:
    client = redis.get_client()
    assert client.set("a", "1")
    assert client.get("a") == b"1"
print("ok")
