"""Leadership through the PyPI client: querying the leader and stepping down."""

from marathon import MarathonApp, MarathonHttpError
from support import run, running, settled, until


def current_leader(client):
    """The leader, once there is one again."""
    try:
        return client.get_leader()["leader"]
    except MarathonHttpError:
        return None


def a_leader_steps_down_and_is_reelected(client):
    client.create_app("/web", MarathonApp(cmd="sleep 10000", cpus=0.1, mem=16, instances=1))
    (before,) = running(client, "/web", 1)
    settled(client)
    leader = client.get_leader()["leader"]
    assert client.delete_leader() == {"message": "Leadership abdicated"}
    # The old leader responds until it steps down, so the test may not observe a gap.
    assert until("a leader", lambda: current_leader(client)) == leader
    (after,) = running(client, "/web", 1)
    assert (after.id, after.started_at) == (before.id, before.started_at)

    def scaled():
        try:
            return client.scale_app("/web", instances=2, force=True)
        except MarathonHttpError:
            return None

    until("the app to be scaled", scaled)
    running(client, "/web", 2)
    client.delete_app("/web", force=True)
    running(client, "/web", 0)


run([a_leader_steps_down_and_is_reelected])
