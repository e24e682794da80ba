"""What happens to Jobs when a cell fails or is interrupted, and when the kernel restarts."""

import pytest
from conftest import wait_until


def test_a_cell_runs_only_the_failed_calls_after_a_fix(kernel, shared):
    definition = """
        def invert(number):
            with open(SHARED / "calls", "a") as file:
                print(number, file=file)
            while number == 5 and not (SHARED / "go").exists():
                time.sleep(0.1)
            return {}
    """
    sweep = """
        with raftsman.Executor(**OPTIONS) as pool:
            results = list(pool.map(invert, range(6), name="invert", resume=True))
    """
    kernel.run(definition.format("1 / (number % 3)"))
    cell = kernel.start(sweep)
    # Call 5 cannot end before the exception is shown.
    cell.wait_for("of Job invert has failed: ZeroDivisionError: division by zero")
    (shared / "go").touch()
    assert cell.wait().error == "ZeroDivisionError"
    calls = shared / "calls"
    assert sorted(calls.read_text().split()) == list("012345")

    calls.write_text("")
    kernel.run(definition.format("1 / (number % 3) if number % 3 else None"))
    cell = kernel.run(sweep)
    assert kernel.value("results") == [None, 1, 0.5, None, 1, 0.5]
    assert sorted(calls.read_text().split()) == ["0", "3"]
    assert "the function changed" in cell.output


def test_an_interrupted_cell_names_its_job(kernel, cluster, shared):
    cell = kernel.start("""
        def square(number):
            (SHARED / "started").touch()
            while not (SHARED / "go").exists():
                time.sleep(0.1)
            return number * number

        pool = raftsman.Executor(**OPTIONS)
        list(pool.map(square, range(3)))
    """)
    cell.wait_for("0/3 calls done")
    wait_until("a call runs", (shared / "started").exists)
    kernel.manager.interrupt_kernel()
    assert cell.wait().error == "KeyboardInterrupt"

    [name] = cluster.running_jobs()
    [notice] = [line for line in cell.output.splitlines() if "Jobs are left running" in line]
    assert f"attach({name!r})" in notice
    (shared / "go").touch()
    assert kernel.value(f"[future.result() for future in pool.attach({name!r})]") == [0, 1, 4]


@pytest.mark.parametrize("kills", [False, True], ids=["orderly", "killed"])
@pytest.mark.parametrize("cell", [None, "pool.submit(hang)", "pool.submit(hang).result()"], ids=["idle", "background", "waiting"])
def test_a_restart_ends_the_warm_workers(kernel, cluster, shared, cell, kills):
    # With these limits, the workers do not end by themselves.
    kernel.run("""
        def hang():
            (SHARED / "started").touch()
            time.sleep(86_400)

        pool = raftsman.Executor(max_workers=2, idle_timeout=86_400, reconnect_timeout=86_400, **OPTIONS)
        future = pool.submit(abs, -1)
        future.result()
    """)
    assert cluster.running_jobs() == [kernel.value("future.job")]
    if cell:
        kernel.start(cell)
        wait_until("the call runs", (shared / "started").exists)

    kernel.manager.restart_kernel(now=kills)
    cluster.wait_until_idle()
