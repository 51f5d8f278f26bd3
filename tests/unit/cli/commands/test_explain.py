"""What `service explain` prints."""

from swarmd.cli.commands.explain import told

FOUND = {
    "Service": "web",
    "Wanted": 5,
    "Running": 2,
    "Waiting": 1,
    "Update": "update paused due to failure or early termination of task t",
    "Nodes": [
        {"Hostname": "h2", "Refusals": [{"Text": "is drained", "Remedy": "open h2"}]},
        *(
            {"Hostname": f"w{n}", "Refusals": [{"Text": "is down", "Remedy": ""}]}
            for n in range(10)
        ),
    ],
    "Remedy": "open h2",
    "Failures": [{"Text": "non-zero exit (1)", "Count": 3, "Hostname": "h1"}],
}


def test_nodes_that_say_the_same_are_one_line() -> None:
    assert (
        "\n".join(told(FOUND))
        == """\
web: 2 of 5 tasks run; 1 waits for a node.
Its update has stopped: update paused due to failure or early termination of task t.

Why each node cannot run a task:
  h2
    is drained
  w0, w1, w2, w3, w4, w5, w6, w7 and 2 more
    is down

Try: open h2

Recent failures:
  3 times, last on h1: non-zero exit (1)

Its output: swarmd service logs web"""
    )


def test_tasks_that_are_about_to_run_are_to_be_seen_elsewhere() -> None:
    nothing = {"Waiting": 0, "Update": "", "Nodes": [], "Remedy": "", "Failures": []}
    assert list(told({**FOUND, **nothing}))[-1].endswith(": swarmd service ps web")


def test_a_service_that_is_well_takes_one_line() -> None:
    nothing = {"Waiting": 0, "Update": "", "Nodes": [], "Remedy": "", "Failures": []}
    assert list(told({**FOUND, **nothing, "Running": 5})) == ["web: 5 of 5 tasks run."]


def test_a_job_that_has_ended_and_a_rollback_are_named() -> None:
    idle = {**FOUND, "Waiting": 0, "Update": "", "Nodes": [], "Remedy": "", "Failures": []}
    assert list(told({**idle, "Wanted": 0, "Running": 0, "Completed": 3})) == [
        "web: tasks of this job: 3 completed, 0 running.",
        "To run it now: swarmd service run web",
    ]
    assert "Its last update was rolled back." in told({**idle, "IsRolledBack": True})
