"""Reads the output of test_decoding, and prints how long its commits took to arrive.

The plugin needs the option include-timestamp, and the server the same clock and the time zone UTC. The output is
the count of commits, and the median, the 99th percentile and the maximum of their delays in milliseconds.
"""

import sys
import time
from datetime import datetime


def main() -> None:
    delays_ms: list[float] = []
    for line in sys.stdin.buffer:
        if line.startswith(b"COMMIT"):
            arrived = time.time()
            committed = datetime.fromisoformat(line.partition(b"(at ")[2].rstrip(b")\n").decode())
            delays_ms.append((arrived - committed.timestamp()) * 1000)
    if not delays_ms:
        sys.exit("no commit has arrived")
    delays_ms.sort()
    last = len(delays_ms) - 1
    print(len(delays_ms), *(f"{delays_ms[round(last * share)]:.1f}" for share in (0.5, 0.99, 1)))


if __name__ == "__main__":
    main()
