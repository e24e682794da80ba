import os
import signal
from concurrent.futures import ThreadPoolExecutor


def test_a_killed_server_loses_and_duplicates_nothing(cluster, pool, count):
    futures = pool.submit_many(count, range(12), chunksize=2)
    with ThreadPoolExecutor(3) as threads:
        submissions = [threads.submit(pool.submit, count, key) for key in "abcdef"]
        submissions[0].result()
        os.kill(int(os.environ["TEST_SERVER_PID"]), signal.SIGKILL)
    futures += [submission.result() for submission in submissions]
    assert [future.result() for future in futures] == [1] * 18
    assert len(cluster.run("job", "list", "-o", "name").split()) == 7
