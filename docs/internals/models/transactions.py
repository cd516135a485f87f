#!/usr/bin/env python3
"""A model of the transaction protocol: runs it with random interleavings and checks the history that comes out.

usage: transactions.py SEEDS [BUG]    runs seeds until one fails, which exits with 1
       transactions.py --bugs         plants every bug; exits with 1 if one is not found in 2,000 seeds

Each seed is a small cluster: a few keys in a few ranges, some transactions of random reads and writes, and its own
mixture of faults. Every `yield` is a point where others may run. Begin with `client`, then `serve`. The names are
those of transactions.md, large-transactions.md, locks.md and routing.md in docs/internals.

Modelled: commits in one range and over several: plain, async and large; row locks; leaders that change between any two
steps; ranges that are split and merged; answers that are lost, requests that come late and twice; gateways that die;
garbage collection, which passes the beginning of open transactions, but not that of commits, unless they are large.
Left out: Raft (an entry takes effect or does not), the oracle (timestamps increase), scans, weaker isolation levels,
the catalog, followers that serve the past, leaders that do not know yet that they were deposed.

Checked, in all versions ever written: what a transaction has read is the newest version below its read timestamp and,
if it committed, below its commit timestamp; who begins after another was acknowledged comes after it; a commit is on
all of its keys, once, at one timestamp; what was acknowledged is there, what was reported as failed is not. And there
is progress: all transactions end, and no intent is left.
"""
import random
import sys
from collections import namedtuple
from types import SimpleNamespace

KEYS, TRANSACTIONS, BUSY, STEPS_MAX, SEEDS_PER_BUG = 4, 16, 9, 50_000, 2_000
FOREVER = 1 << 60
ROLLED_BACK = 0  # Answers above it are timestamps, those below it are these:
PENDING, OPEN, MOVED, UNKNOWN = -1, -2, -3, -4
ASK, END_UNLESS_OPEN, END, END_BARRED = range(4)  # what a push wants

BUGS = {
    'no_validation': 'reads are not validated at the commit',
    'early_timestamp': 'the commit timestamp is taken before the intents are there',
    'no_record': 'a rollback leaves no record',
    'late_prewrite': 'the record of a rollback is there and refuses nobody',
    'no_latches': 'requests for the same keys do not wait for each other',
    'blind_refresh': 'the read timestamp moves though something that was read has changed',
    'primary_only': 'of an async commit only the intent at the primary key is looked for',
    'late_async': 'the intent of an async commit is admitted where somebody has barred it',
    'believed_conflict': 'a conflict of an async commit is believed without a look at the primary key',
    'stays_open': 'a large transaction takes its timestamp while others take it for open',
    'applied_twice': 'a commit that is asked for again is done again',
    'old_timestamp': 'a new leader writes at a timestamp of its predecessor, below what was read since',
    'old_entry': 'an entry of a former leader takes effect while the new one serves',
    'hasty_split': 'a range is split while requests are at work in it',
    'no_room': 'a full disk refuses a commit that is asked for again, and may have happened',
    'old_prewrite': 'intents are admitted below the safe point, where what stood against them may be gone',
}

Version = namedtuple('Version', 'commit start value')  # the value: who wrote it, or None for a deletion
Intent = namedtuple('Intent', 'key start primary value mark at others')  # the mark: 'plain', 'open' or 'async'
Entry = namedtuple('Entry', 'answer visible apply')  # readers below `visible` need not wait until it is applied
Process = namedtuple('Process', 'steps since')  # garbage collection does not reach `since`


class Failed(Exception):
    """The transaction cannot go on."""


class Transaction:
    """What a client does and hears. Of all that runs only this may die."""
    def __init__(self, world):
        self.steps, self.since = world.client(self), FOREVER
        self.start = self.read = self.began = -1
        self.reads, self.writes = {}, {}  # key -> value; key -> (value, read timestamp when it was first written)
        self.answer, self.answered = UNKNOWN, FOREVER

    def unchecked(self):
        """What it has read and its own writes do not cover."""
        return self.reads.keys() - self.writes.keys()


class Range:
    """Some keys, and what only their leader knows: latches, row locks, above what transactions will commit."""
    def __init__(self, first, end, safe=0):
        self.first, self.end, self.safe = first, end, safe
        self.latches, self.locks, self.passed = [], {}, {}

    def holds(self, keys):
        return all(self.first <= key < self.end for key in keys)


class Store:
    """What is stored, which every leader has, and what runs."""
    def __init__(self, seed, bug):
        self.rng, self.bug, self.live, self.timestamp, self.step = random.Random(seed), bug, [], 0, 0
        self.ranges = [Range(0, 2), Range(2, KEYS)]
        self.versions = [[Version(0, 0, 0)] for _ in range(KEYS)]
        self.history = [[Version(0, 0, 0)] for _ in range(KEYS)]  # with what was collected
        self.intents, self.records = {}, {}  # the latter: (key, start) -> (how it ended, all keys)

    def now(self):
        self.timestamp += 1
        return self.timestamp

    def chance(self, probability): return self.rng.random() < probability
    def home(self, keys): return next((home for home in self.ranges if home.holds(keys)), None)
    def changed(self, key, since): return self.versions[key] and self.versions[key][-1].commit > since
    def committed(self, key, start): return next((was.commit for was in self.versions[key] if was.start == start), None)

    def own(self, key, start):
        return self.intents[key] if key in self.intents and self.intents[key].start == start else None

    def foreign(self, keys, own, upto):
        """An intent in the way of whoever wants to know what was committed up to then."""
        for intent in [self.intents[key] for key in keys if key in self.intents]:
            passed = self.home([intent.key]).passed.get(intent.start, intent.start)
            if intent.start != own and passed < upto:
                return intent
        return None

    def write(self, key, version):
        assert not self.changed(key, version.commit), 'while an intent is on a key nobody else writes it'
        self.versions[key].append(version)
        self.history[key].append(version)

    def end_intent(self, key, start, ending):
        if self.own(key, start):
            intent = self.intents.pop(key)
            if ending != ROLLED_BACK:
                self.write(key, Version(ending, start, intent.value))

    def ending(self, primary, start):
        """How a transaction ended, if it has."""
        ending = self.records.get((primary, start), [None])[0]
        unknown = ending is None or ending == ROLLED_BACK and self.bug == 'late_prewrite'
        return self.committed(primary, start) if unknown else ending


class Leaders(Store):
    """What is evaluated under latches: each request comes to an answer, or to an entry to be replicated."""
    def commit_here(self, latch, t):
        """All of a transaction, which lies in one range."""
        if self.chance(.02) and (not latch.again or self.bug == 'no_room'):
            return ROLLED_BACK
        done = self.committed(min(t.writes), t.start)
        if done and self.bug != 'applied_twice':
            return done
        met = self.foreign(t.writes, t.start, FOREVER) or self.foreign(latch.reads, t.start, latch.at)
        if met or t.start < latch.home.safe:
            # What was sent before may yet find the way free.
            return UNKNOWN if latch.again else met or ROLLED_BACK
        if any(self.changed(key, base) for key, (_, base) in t.writes.items()) and not done:
            return ROLLED_BACK
        if any(self.changed(key, t.read) for key in latch.reads) and self.bug != 'no_validation':
            return ROLLED_BACK
        return Entry(latch.at, latch.at, lambda: [
            self.write(key, Version(latch.at, t.start, value)) for key, (value, _) in t.writes.items()])

    def prewrite(self, latch, t, mark):
        """Intents. The answer is a timestamp; an async commit has the largest of them."""
        keys, (primary, *others) = latch.writes, sorted(t.writes)
        guarded = keys if mark == 'async' else keys & {primary}
        barred = any((key, t.start) in self.records for key in guarded)
        if barred and self.bug != ('late_async' if mark == 'async' else 'late_prewrite'):
            return ROLLED_BACK
        if t.start < latch.home.safe and (guarded or self.bug != 'old_prewrite'):
            return ROLLED_BACK
        met = self.foreign(keys, t.start, FOREVER)
        missing = [key for key in keys if not self.own(key, t.start)]
        if met or not missing:
            return met or max(self.intents[key].at for key in keys)
        if any(self.changed(key, t.writes[key][1]) for key in missing):
            return ROLLED_BACK
        new = {key: Intent(key, t.start, primary, t.writes[key][0], mark, latch.at, others) for key in missing}
        return Entry(latch.at, t.start, lambda: self.intents.update(new))

    def close(self, _, primary, start):
        """Takes the mark off a large transaction."""
        intent = self.own(primary, start)
        closed = intent and {primary: intent._replace(mark='plain')}
        return Entry(start, start, lambda: self.intents.update(closed)) if intent else ROLLED_BACK

    def decide(self, _, primary, start, commit, keys):
        """Commits a transaction that has not ended."""
        def apply():
            self.records[primary, start] = commit, keys
            self.end_intent(primary, start, commit)
        ending = self.ending(primary, start)
        undecided = ending is None and self.own(primary, start)
        return Entry(commit, commit, apply) if undecided else ending or ROLLED_BACK

    def push(self, latch, primary, start, wish):
        """How a transaction stands; its intent, if it is an async commit that must be looked for."""
        ending, intent = self.ending(primary, start), self.own(primary, start)
        mark = intent.mark if intent else None
        if ending is not None or not intent and start < latch.home.safe:
            return ending or ROLLED_BACK
        gives_up = wish != ASK or self.chance(.1)  # nobody has heard of it for long
        if mark == 'open' and (not gives_up or wish == END_UNLESS_OPEN):
            return OPEN
        if mark == 'async' and gives_up and wish != END_BARRED:
            return intent
        return self.roll_back(primary, start) if gives_up else PENDING

    def roll_back(self, key, start):
        """Removes an intent, and sees to it that none comes later."""
        def apply():
            self.end_intent(key, start, ROLLED_BACK)
            if self.bug != 'no_record':
                self.records[key, start] = ROLLED_BACK, []
        return Entry(ROLLED_BACK, FOREVER, apply)

    def trace(self, latch, key, start):
        """The timestamp of what an async commit has left at a key; where there is nothing, nothing will come."""
        intent = self.own(key, start)
        found = intent.at if intent else self.committed(key, start)
        never = (key, start) in self.records or start < latch.home.safe
        return found or (ROLLED_BACK if never else self.roll_back(key, start))

    def resolve(self, _, key, start, ending):
        return Entry(ending, ending or FOREVER, lambda: self.end_intent(key, start, ending))

    def forget(self, _, primary, start):
        return Entry(ROLLED_BACK, FOREVER, lambda: self.records.pop((primary, start), None))

    def serve(self, reply, again, writes, reads, evaluate, *of):
        """What becomes of a request. It begins anew with the next leader, who may find it done."""
        at = 0
        while True:
            home = self.home(writes | reads)
            if not home:
                reply.append(UNKNOWN if again else MOVED)
                return
            met = any(other.writes & (writes | reads) or other.reads & writes for other in home.latches)
            if met and self.bug != 'no_latches':
                yield
                continue
            # From `apply` on it has been proposed, and when it is `sure` it cannot be lost.
            latch = SimpleNamespace(home=home, writes=writes, reads=reads, again=again, visible=0, apply=None,
                                    sure=False, over=False)
            home.latches.append(latch)
            yield
            latch.at = at = at if at and self.bug == 'old_timestamp' else self.now()
            yield
            if latch.over:
                continue
            found = evaluate(latch, *of)
            if isinstance(found, Entry):
                latch.reads, latch.visible, latch.apply, again = set(), found.visible, found.apply, True
                yield
                if latch.over:
                    continue
                latch.sure = True
                reply.append(found.answer)
                yield  # It is answered when it is committed, and applied later.
                if latch.over:
                    return
                latch.apply()
            reply.append(found)
            home.latches = [other for other in home.latches if other is not latch]
            return


class World(Leaders):
    """What gateways do for clients, and what happens to them."""
    def ask(self, evaluate, writes, *of, reads=frozenset(), patient=True):
        """Sends a request until an answer comes. What was sent is carried out, be it long after the next one."""
        again = False
        while patient or not again or self.chance(.7):
            reply, lost = [], self.chance(.08)
            self.live.append(Process(self.serve(reply, again, set(writes), reads, evaluate, *of), self.timestamp))
            for _ in range(self.rng.randrange(40) if lost else STEPS_MAX):
                yield
                if reply and not lost:
                    return reply[0]
            again = True
        return UNKNOWN

    def outcome(self, primary, start, wish=END):
        """Asks at the primary key how a transaction stands, and finds out whether an async commit has happened."""
        found = yield from self.ask(self.push, [primary], primary, start, wish)
        if not isinstance(found, Intent):
            return found
        commit = found.at
        for key in found.others if self.bug != 'primary_only' else []:
            at = yield from self.ask(self.trace, [key], key, start)
            if at == ROLLED_BACK:
                return (yield from self.ask(self.push, [primary], primary, start, END_BARRED))
            commit = max(commit, at)
        return (yield from self.ask(self.decide, [primary], primary, start, commit, [primary, *found.others]))

    def settle(self, intent, upto, force):
        """Waits until an intent is in nobody's way who wants to know what was committed up to then, or sees to it."""
        key, start = intent.key, intent.start
        wish = ASK if not force else END if upto == FOREVER else END_UNLESS_OPEN
        while self.own(key, start):
            ending = yield from self.outcome(intent.primary, start, wish)
            if ending == OPEN and upto < FOREVER or ending > upto:
                passed = self.home([key]).passed
                passed[start] = max(upto, passed.get(start, 0))
                return
            if ending >= ROLLED_BACK:
                yield from self.ask(self.resolve, [key], key, start, ending)
            yield

    def conclude(self, primary, start, keys):
        """Clears away what a transaction has left."""
        ending = yield from self.outcome(primary, start)
        for key in keys:
            yield from self.ask(self.resolve, [key], key, start, ending)
        if ending != ROLLED_BACK:
            yield from self.ask(self.forget, [primary], primary, start)

    def look(self, t, key, upto, force=False):
        """Waits until all is there that was committed to a key up to then. An older transaction may use force."""
        while True:
            home, met = self.home([key]), self.foreign([key], t.start, upto)
            if any(key in latch.writes and latch.visible <= upto for latch in home.latches):
                yield
            elif met:
                yield from self.settle(met, upto, force and t.start < met.start)
            elif t.read < home.safe:
                raise Failed
            else:
                return

    def validate(self, t, keys, upto, force):
        for key in keys:
            yield from self.look(t, key, upto, force)
            if self.changed(key, t.read):
                raise Failed

    def read(self, t, key):
        yield from self.look(t, key, t.read)
        versions = (version.value for version in reversed(self.versions[key]) if version.commit <= t.read)
        t.reads[key] = next(versions, None)

    def buffer(self, t, key):
        """Buffers a write. The row lock is a courtesy: whoever has waited for long goes on without."""
        for _ in range(self.rng.randrange(20)):
            locks = self.home([key]).locks
            if locks.get(key) not in self.live:
                locks[key] = t
                break
            yield
        if self.changed(key, t.read):
            now = self.now()
            yield
            yield from self.validate(t, t.reads if self.bug != 'blind_refresh' else [], now, False)
            t.read = now
        # What was written before rested on what was read then.
        t.writes[key] = None if self.chance(.5) else t.start, t.writes.get(key, (0, t.read))[1]

    def prewrite_all(self, t, mark):
        """Writes all intents, range by range; those of a large transaction in order, the primary one first."""
        left, latest = sorted(t.writes, key=lambda key: key if mark == 'open' else self.rng.random()), 0
        while left:
            part = [key for key in left if self.home(left[:1]).holds([key])]
            found = yield from self.ask(self.prewrite, part, t, mark, patient=False)
            if isinstance(found, Intent):
                yield from self.settle(found, FOREVER, t.start < found.start)
            elif found > ROLLED_BACK:
                latest, left = max(latest, found), [key for key in left if key not in part]
            elif found != MOVED:
                raise Failed
        return latest

    def commit_over_several(self, t, primary):
        """Intents, timestamp, validation, decision. Of an async commit the intents are enough."""
        early = self.now()
        mark = self.rng.choice(['plain', 'open'] if t.unchecked() else ['plain', 'open', 'async', 'async', 'async'])
        t.since = FOREVER if mark == 'open' else t.since
        try:
            commit = yield from self.prewrite_all(t, mark)
            if mark == 'async':
                return commit
            if mark == 'open' and self.bug != 'stays_open':
                # Should it be rolled back by now, the decision will tell.
                yield from self.ask(self.close, [primary], primary, t.start)
            commit = early if self.bug == 'early_timestamp' else self.now()
            t.since = min(t.since, commit)
            yield
            yield from self.validate(t, t.unchecked() if self.bug != 'no_validation' else [], commit, True)
            of = primary, t.start, commit, list(t.writes)
            ending = yield from self.ask(self.decide, [primary], *of, patient=False)
        except Failed:
            ending = UNKNOWN if mark == 'async' and self.bug != 'believed_conflict' else ROLLED_BACK
        return ending if ending != UNKNOWN else (yield from self.outcome(primary, t.start))

    def commit(self, t):
        """Commits in one round while one range holds everything."""
        while self.home(t.writes.keys() | t.unchecked()):
            found = yield from self.ask(self.commit_here, t.writes, t, reads=t.unchecked(), patient=False)
            if isinstance(found, Intent):
                yield from self.settle(found, FOREVER, t.start < found.start)
            elif found != MOVED:
                t.answer = found
                return
        t.answer = yield from self.commit_over_several(t, min(t.writes))
        t.answered, t.since = self.step, FOREVER
        yield from self.conclude(min(t.writes), t.start, list(t.writes))

    def client(self, t):
        """A transaction from its beginning to its end."""
        t.began, t.start = self.step, self.now()
        t.read = t.start
        yield
        try:
            for _ in range(self.rng.randint(1, 4)):
                key = self.rng.randrange(KEYS)
                if self.chance(.6) and key not in t.writes and key not in t.reads:
                    yield from self.read(t, key)
                if self.chance(.6):
                    yield from self.buffer(t, key)
                for _ in range(self.rng.choice([1, 1, 1, 30])):
                    yield
            if t.writes:
                t.since = self.timestamp
                yield from self.commit(t)
            else:
                t.answer = t.read
        except Failed:
            t.answer = ROLLED_BACK
        t.answered = min(t.answered, self.step)

    def change_leader(self, home):
        """What was only in memory is gone. What was proposed has taken effect or never will, and nobody is told."""
        for latch in home.latches if self.bug != 'old_entry' else []:
            latch.over = True
            if latch.apply and (latch.sure or self.chance(.5)):
                latch.apply()
        home.latches, home.locks, home.passed = [], {}, {}

    def split_or_merge(self, home):
        """Splits a range, or has it absorb the next one, while nothing is at work there."""
        index = self.ranges.index(home) + 1
        after = self.ranges[index:index + 1]
        if any(near.latches for near in [home, *after]) and self.bug != 'hasty_split':
            return
        if after and self.chance(.5):
            home.end, home.safe = after[0].end, max(home.safe, after[0].safe)
            del self.ranges[index]
        elif home.end - home.first > 1:
            middle = self.rng.randrange(home.first + 1, home.end)
            self.ranges.insert(index, Range(middle, home.end, home.safe))
            home.end = middle

    def collect(self, home):
        """Garbage collection: the newest version at the safe point stays, unless it is a deletion."""
        most = min([process.since for process in self.live] + [self.timestamp]) - 1
        home.safe = max(home.safe, self.rng.choice([most, self.rng.randint(-1, most)]))
        for key in range(home.first, home.end):
            old = [version for version in self.versions[key] if version.commit <= home.safe]
            self.versions[key][:len(old)] = [version for version in old[-1:] if version.value is not None]
        for (key, start), (ending, _) in list(self.records.items()):
            if home.holds([key]) and start < home.safe and ending == ROLLED_BACK:
                del self.records[key, start]

    def clear(self, _=None):
        """Somebody looks after what was left."""
        decided = [(*of, keys) for of, (ending, keys) in self.records.items() if ending != ROLLED_BACK]
        if len(self.live) < BUSY and (decided or self.intents):
            left = self.conclude(*self.rng.choice(decided)) if decided else self.settle(
                self.rng.choice(list(self.intents.values())), FOREVER, not self.live)
            self.live.append(Process(left, self.timestamp))

    def die(self, _):
        self.live = [running for running in self.live if isinstance(running, Process) or self.chance(.9)]

    def run(self):
        """Runs everything to its end; returns the transactions."""
        transactions, events = [], [self.change_leader, self.split_or_merge, self.collect, self.clear, self.die]
        mixture = [self.rng.choice([1, 2, 12]) for _ in events]
        while self.live or self.intents or len(transactions) < TRANSACTIONS:
            self.step += 1
            assert self.step < STEPS_MAX, 'there is progress'
            if self.chance(.04):
                self.rng.choices(events, mixture)[0](self.rng.choice(self.ranges))
            if len(transactions) < TRANSACTIONS and len(self.live) < BUSY and self.chance(.1):
                transactions.append(Transaction(self))
                self.live.append(transactions[-1])
            if self.live:
                running = self.live[int(self.rng.random() * len(self.live))]
                if next(running.steps, self) is self:
                    self.live.remove(running)
            else:
                self.clear()
        return transactions


def check(history, transactions):
    """Asserts what the history of all versions must be like."""
    for t in transactions:
        made = [version.commit for versions in history for version in versions if version.start == t.start]
        assert made in ([], made[:1] * len(t.writes)), f'{t.start} wrote {len(t.writes)} keys, and is at {made}'
        told = [t.answer] if t.answer > ROLLED_BACK else []
        assert made[:1] == told or t.answer == UNKNOWN or not t.writes, f'{t.start} was told {told}, and is at {made}'
        t.point = made[0] if made else t.read
        for key, seen in t.reads.items():
            for point in (t.read, t.point):
                known = (v.value for v in reversed(history[key]) if v.commit <= point and v.start != t.start)
                assert next(known) == seen, f'{t.start} read {seen} of key {key}, which is wrong at {point}'
    for first in [t for t in transactions if t.answer > ROLLED_BACK]:
        late = [t.start for t in transactions if first.answered < t.began and first.point >= t.point]
        assert not late, f'{late} began after {first.start} was acknowledged, and come before it'


def main(seeds=None, bug=None):
    if seeds == '--bugs':
        return int(not all([main(SEEDS_PER_BUG, bug) for bug in BUGS]))
    if seeds is None or bug not in (None, *BUGS):
        print(__doc__, 'Bugs:', *(f'  {bug:18} {what}' for bug, what in BUGS.items()), sep='\n')
        return 2
    for seed in range(int(seeds)):
        try:
            world = World(seed, bug)
            check(world.history, world.run())
        except AssertionError as wrong:
            print(f'{bug or "no bug":18} seed {seed}: {wrong}')
            return 1
    print(f'{bug or "no bug":18} {seeds} seeds, none fails')
    return 0


if __name__ == '__main__':
    sys.exit(main(*sys.argv[1:]))
