#!/usr/bin/env python3
"""A model of the transaction protocol: runs it with random interleavings and checks the resulting history.

usage: transactions.py SEEDS [BUG]    runs seeds until one fails, and then exits with 1
       transactions.py --bugs         plants every bug; exits with 1 if one is not found in 10,000 seeds

Each seed is a small cluster: a few keys in a few ranges, some transactions of random reads and writes, and its own
mix of faults. Every `yield` is a point where other processes may run. Read `client` first, then `serve`. The terms
are those of transactions.md, large-transactions.md, links.md, early-starts.md, locks.md and routing.md in
docs/internals.

Modelled: single-range and multi-range commits (two-phase, async, joint, linked, carried and large); early starts and
stale reads; row locks; leader changes between any two steps; splits and merges; lost responses, delayed and duplicated
requests; gateway crashes; garbage collection, which may pass the start timestamp of an open transaction, but not that
of a committing one unless it is large.
Not modelled: Raft (an entry takes effect or does not), the oracle (timestamps increase), scans, weaker isolation
levels, the catalog, follower reads, deposed leaders that still act as leaders.

Checked against all versions ever written: a transaction reads the newest version below its read timestamp and, if it
commits, below its commit timestamp; a transaction that begins after another is acknowledged is ordered after it; a
commit writes all of its keys, once, at one timestamp; acknowledged commits are present, and those reported as failed
are absent. Progress is checked too: all transactions end, and no intent is left.
"""
import random
import sys
from collections import namedtuple
from types import SimpleNamespace

KEYS, TRANSACTIONS, BUSY, STEPS_MAX, SEEDS_PER_BUG = 4, 16, 9, 50_000, 10_000
FOREVER = 1 << 60
ROLLED_BACK = 0  # Larger answers are timestamps. The smaller ones are:
PENDING, OPEN, MOVED, UNKNOWN, TWO_PHASES = -1, -2, -3, -4, -5
ASK, END_UNLESS_OPEN, END, END_BLOCKED = range(4)  # push modes

BUGS = {
    'no_validation': 'reads are not validated at the commit',
    'early_timestamp': 'the commit timestamp is taken before the intents are written',
    'no_record': 'a rollback leaves no record',
    'late_prewrite': 'a rollback record is written but does not block a late prewrite',
    'no_latches': 'requests for the same keys do not wait for each other',
    'blind_refresh': 'the read timestamp advances although a key that was read has changed',
    'primary_only': 'recovery of an async commit checks only the intent at the primary key',
    'late_async': 'the intent of an async commit is admitted although a probe has blocked it',
    'believed_conflict': 'an async commit reports a conflict without checking the primary key',
    'stays_open': 'a large transaction takes its commit timestamp while it is still marked open',
    'applied_twice': 'a retried commit is applied twice',
    'old_timestamp': 'a new leader writes at a timestamp of its predecessor, below reads served since',
    'old_entry': 'an entry of a former leader takes effect while the new one serves',
    'hasty_split': 'a range is split while requests hold latches in it',
    'no_room': 'a full disk refuses a retried commit whose first attempt may have succeeded',
    'old_prewrite': 'intents are admitted below the safe point, where conflicting versions or records may be gone',
    'outside_reads': 'a commit under latches does not validate its reads in other ranges',
    'late_readers': 'readers pass a commit under latches until it has its timestamp',
    'mixed_protocols': 'two phases follow a joint prewrite that may have written all intents',
    'one_validator': 'of several leaders, only that of the primary key validates the reads',
    'counts_plain': 'recovery takes an intent of two phases for one of the async commit before them',
    'serves_unsettled': 'a new leader serves before it has fetched the undelivered records of its links',
    'no_fence': 'a source adds a record after it has listed its records for a settlement',
    'unlatched_carrier': 'a commit has no latch in the range that carries it',
    'ends_latches': 'the latches in the target of a link end with the commit, before the delivery',
    'unchecked_early': 'a transaction that has started early and writes nothing does not check that its reads are current',
    'trusts_stale': 'a stale read is validated only from the read timestamp',
}

Version = namedtuple('Version', 'commit start value')  # the value: the writer's id, or None for a deletion
Intent = namedtuple('Intent', 'key start primary value mark at others')  # the mark: 'plain', 'open' or 'async'
Entry = namedtuple('Entry', 'answer visible apply')  # readers below `visible` need not wait until it is applied
Process = namedtuple('Process', 'steps since')  # garbage collection does not reach `since`


class Failed(Exception):
    """The transaction must abort."""


class Transaction:
    """A client's operations and their results. The only kind of process that can crash."""
    def __init__(self, world):
        self.steps, self.since = world.client(self), FOREVER
        self.start = self.read = self.began = self.issued = -1
        self.reads, self.writes = {}, {}  # key -> value; key -> (value, timestamp from which it is checked)
        self.stale, self.early = {}, False  # key -> the timestamp of its stale read
        self.answer, self.answered = UNKNOWN, FOREVER

    def unchecked(self):
        """The keys that need validation: read but not written."""
        return self.reads.keys() - self.writes.keys()

    @property
    def oldest(self): return min([self.start, *self.stale.values()])

    def seen(self, key):
        """The timestamp from which a read must hold."""
        return self.stale.get(key, self.read)


class Range:
    """A key span and its leader's in-memory state: latches, row locks, lower bounds of commit timestamps."""
    def __init__(self, first, end, safe=0):
        self.first, self.end, self.safe = first, end, safe
        self.latches, self.locks, self.passed = [], {}, {}

    def holds(self, keys):
        return all(self.first <= key < self.end for key in keys)


class Link:
    """Its target stores that it exists, and its source the records. The rest is in the memory of their one leader."""
    def __init__(self, source, target):
        self.source, self.target = source, target
        self.open, self.inherited = True, False  # inherited: the target has changed its leader
        self.records = []  # undelivered: (latch in the target, function that writes the versions)


class Store:
    """The replicated state, which every leader has, and the running processes."""
    def __init__(self, seed, bug):
        self.rng, self.bug, self.live, self.timestamp, self.step = random.Random(seed), bug, [], 0, 0
        self.ranges = [Range(0, 2), Range(2, KEYS)]
        self.versions = [[Version(0, 0, 0)] for _ in range(KEYS)]
        self.history = [[Version(0, 0, 0)] for _ in range(KEYS)]  # includes garbage-collected versions
        self.intents, self.records = {}, {}  # records: (key, start) -> (outcome, all keys)
        self.links = []

    def now(self):
        self.timestamp += 1
        return self.timestamp

    def chance(self, probability): return self.rng.random() < probability
    def home(self, keys): return next((home for home in self.ranges if home.holds(keys)), None)
    def changed(self, key, since): return self.versions[key] and self.versions[key][-1].commit > since
    def committed(self, key, start): return next((was.commit for was in self.versions[key] if was.start == start), None)

    def unsettled(self, home):
        return any(link.target is home and link.inherited for link in self.links) and self.bug != 'serves_unsettled'

    def own(self, key, start):
        return self.intents[key] if key in self.intents and self.intents[key].start == start else None

    def foreign(self, keys, own, upto):
        """Returns another transaction's intent that blocks a read at `upto`, if there is one."""
        for intent in [self.intents[key] for key in keys if key in self.intents]:
            passed = self.home([intent.key]).passed.get(intent.start, intent.start)
            if intent.start != own and passed < upto:
                return intent
        return None

    def write(self, key, version):
        assert not self.changed(key, version.commit), 'no other transaction writes a key that has an intent'
        self.versions[key].append(version)
        self.history[key].append(version)

    def end_intent(self, key, start, ending):
        if self.own(key, start):
            intent = self.intents.pop(key)
            if ending != ROLLED_BACK:
                self.write(key, Version(ending, start, intent.value))

    def ending(self, primary, start):
        """Returns a transaction's outcome, or None if it is undecided."""
        ending = self.records.get((primary, start), [None])[0]
        unknown = ending is None or ending == ROLLED_BACK and self.bug == 'late_prewrite'
        return self.committed(primary, start) if unknown else ending


class Leaders(Store):
    """Request evaluation under latches: each request yields an answer, or an entry to replicate."""
    def commit_one_range(self, latch, t):
        """Commits a transaction whose keys are all in one range."""
        if self.chance(.02) and (not latch.again or self.bug == 'no_room'):
            return ROLLED_BACK
        done = self.committed(min(t.writes), t.start)
        if done and self.bug != 'applied_twice':
            return done
        met = self.foreign(t.writes, t.start, FOREVER) or self.foreign(latch.reads, t.start, latch.at)
        if met or t.oldest < latch.home.safe:
            # An earlier attempt may still succeed.
            return UNKNOWN if latch.again else met or ROLLED_BACK
        if any(self.changed(key, base) for key, (_, base) in t.writes.items()) and not done:
            return ROLLED_BACK
        if any(self.changed(key, t.seen(key)) for key in latch.reads) and self.bug != 'no_validation':
            return ROLLED_BACK
        return Entry(latch.at, latch.at, lambda: [
            self.write(key, Version(latch.at, t.start, value)) for key, (value, _) in t.writes.items()])

    def prewrite(self, latch, t, mark):
        """Writes intents and answers with a timestamp. An async commit takes the largest of these timestamps."""
        keys, (primary, *others) = latch.writes, sorted(t.writes)
        guarded = keys if mark == 'async' else keys & {primary}
        blocked = any((key, t.start) in self.records for key in guarded)
        if blocked and self.bug != ('late_async' if mark == 'async' else 'late_prewrite'):
            return ROLLED_BACK
        if t.oldest < latch.home.safe and (guarded or self.bug != 'old_prewrite'):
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
        """Removes the 'open' mark from a large transaction's primary intent."""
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

    def push(self, latch, primary, start, mode):
        """Returns a transaction's status, or its primary intent if it is an async commit that must be probed."""
        ending, intent = self.ending(primary, start), self.own(primary, start)
        mark = intent.mark if intent else None
        if ending is not None or not intent and start < latch.home.safe:
            return ending or ROLLED_BACK
        gives_up = mode != ASK or self.chance(.1)  # its heartbeat has expired
        if mark == 'open' and (not gives_up or mode == END_UNLESS_OPEN):
            return OPEN
        if mark == 'async' and gives_up and mode != END_BLOCKED:
            return intent
        return self.roll_back(primary, start) if gives_up else PENDING

    def roll_back(self, key, start):
        """Removes an intent, and writes a rollback record that blocks a late one."""
        def apply():
            self.end_intent(key, start, ROLLED_BACK)
            if self.bug != 'no_record':
                self.records[key, start] = ROLLED_BACK, []
        return Entry(ROLLED_BACK, FOREVER, apply)

    def probe(self, latch, key, start):
        """Returns the timestamp of an async commit's intent or version at a key, or else blocks a late intent."""
        intent = self.own(key, start)
        if intent and intent.mark != 'async' and self.bug != 'counts_plain':
            return ROLLED_BACK
        found = intent.at if intent else self.committed(key, start)
        never = (key, start) in self.records or start < latch.home.safe
        return found or (ROLLED_BACK if never else self.roll_back(key, start))

    def resolve(self, _, key, start, ending):
        return Entry(ending, ending or FOREVER, lambda: self.end_intent(key, start, ending))

    def forget(self, _, primary, start):
        return Entry(ROLLED_BACK, FOREVER, lambda: self.records.pop((primary, start), None))

    def serve(self, reply, again, writes, reads, evaluate, *of):
        """Serves a request. After a leader change it restarts, and the new leader may find it already applied."""
        at = 0
        while True:
            home = self.home(writes | reads)
            if not home:
                reply.append(UNKNOWN if again else MOVED)
                return
            met = any(other.writes & (writes | reads) or other.reads & writes for other in home.latches)
            if met and self.bug != 'no_latches' or self.unsettled(home):
                yield
                continue
            # `apply` is set once the entry is proposed, `sure` once it is committed and cannot be lost.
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
                yield  # The answer is sent when the entry is committed; it is applied later.
                if latch.over:
                    return
                latch.apply()
            reply.append(found)
            home.latches = [other for other in home.latches if other is not latch]
            return

    def latch_writes(self, latches, again, left):
        """Latches sorted keys, range by range. Readers still pass."""
        while left:
            home = self.home(left[:1])
            part = {key for key in left if home.holds([key])}
            if not any((other.writes | other.reads) & part for other in home.latches) and not self.unsettled(home):
                latches.append(SimpleNamespace(home=home, writes=part, reads=set(), again=again, visible=FOREVER,
                                               apply=None, sure=False, over=False))
                home.latches.append(latches[-1])
                left = [key for key in left if key not in part]
            yield

    def validate_latched(self, t, at):
        """Returns a refusal, or None if the reads are unchanged below `at`. It waits for no intent."""
        for key in sorted(t.unchecked()) if self.bug != 'outside_reads' else []:
            while any(key in latch.writes and latch.visible < at for latch in self.home([key]).latches):
                if self.chance(.01):  # The wait has a limit.
                    return TWO_PHASES
                yield
            home = self.home([key])
            if self.foreign([key], t.start, at) or t.seen(key) < home.safe or self.unsettled(home):
                return TWO_PHASES
            if self.changed(key, t.seen(key)):
                return ROLLED_BACK
            yield
        return None

    def commit_latched(self, latches, again, t, joint, keys):
        """Commits in one range, or writes an async commit's intents at `keys`, while it validates reads elsewhere."""
        yield from self.latch_writes(latches, again, keys)
        for latch in latches if self.bug != 'late_readers' else []:
            latch.visible = 0
        at = self.now()
        yield
        if any(latch.over for latch in latches) or len(latches) > 1 and not joint:
            return UNKNOWN if again else TWO_PHASES
        for latch in latches:
            latch.at = latch.visible = at
        found = [self.prewrite(latch, t, 'async') if joint else self.commit_one_range(latch, t) for latch in latches]
        answers = [own.answer if isinstance(own, Entry) else own for own in found]
        if not joint and not isinstance(found[0], (Entry, Intent)):
            return found[0]
        refusals = [TWO_PHASES if isinstance(own, Intent) else own for own in answers]
        refusal = next((own for own in refusals if own <= ROLLED_BACK), None)
        if refusal is None and (self.bug != 'one_validator' or min(t.writes) in keys):
            refusal = yield from self.validate_latched(t, at)
        if refusal is not None:
            return UNKNOWN if again and (joint or refusal != ROLLED_BACK) else refusal
        source = min(latches[0].home, self.rng.choice(self.ranges), key=lambda home: home.first)
        is_carried = source is not latches[0].home
        links = [self.link(source, latch.home) for latch in latches if latch.home is not source]
        may_link = len(keys) == len(t.writes) and not any(key in self.intents for key in keys)
        if may_link and links and all(links) and not self.unsettled(source):
            if is_carried:
                latches.insert(0, SimpleNamespace(home=source, writes=set(), reads=set(), again=again, at=at,
                                                  visible=at, apply=None, sure=False, over=False))
                source.latches += latches[:1] if self.bug != 'unlatched_carrier' else []
            return (yield from self.commit_linked(latches, links, again, t))
        for latch, own in zip(latches, found):
            latch.apply = own.apply if isinstance(own, Entry) else None
        yield
        for latch in latches:
            latch.sure = True
        return UNKNOWN if any(latch.over for latch in latches) else max(answers)

    def link(self, source, target):
        """Returns the open link between two ranges. If there is none, one may open, for this commit or later ones."""
        found = [link for link in self.links if (link.source, link.target) == (source, target) and link.open]
        if not found and source in self.ranges and target in self.ranges and not self.unsettled(target):
            self.links.append(Link(source, target))
            found = self.links[-1:] if self.chance(.5) else []
        return found[0] if found else None

    def commit_linked(self, latches, links, again, t):
        """Commits with one entry of the first range, which may only carry it. The other latches pass to records."""
        def versions(latch):
            return lambda: [self.write(key, Version(latch.at, t.start, t.writes[key][0])) for key in latch.writes]
        yield
        (source, *targets), is_open = latches, all(link.open for link in links) or self.bug == 'no_fence'
        if any(latch.over for latch in latches) and self.bug != 'no_fence' or source.over or not is_open:
            return UNKNOWN if again else TWO_PHASES
        records = [(link, (latch, versions(latch))) for link, latch in zip(links, targets)]
        source.apply = lambda: [versions(source)(), *(link.records.append(record) for link, record in records)]
        if self.bug != 'ends_latches':
            del latches[1:]
            for link, latch in zip(links, targets):
                latch.link = link
        yield
        source.sure = True
        return UNKNOWN if source.over else source.at

    def deliver(self, link):
        """Writes the versions of the first record, and ends its latch."""
        latch, write = link.records.pop(0)
        write()
        link.target.latches = [other for other in link.target.latches if other is not latch]

    def settle(self, link):
        """Closes a link, waits for the commits of its source, and delivers the remaining records."""
        link.open = False
        present = [latch for latch in link.source.latches if latch.apply] if self.bug != 'no_fence' else []
        while any(other is latch for other in link.source.latches for latch in present):
            yield
        while link.records:
            self.deliver(link)
            yield
        self.links = [other for other in self.links if other is not link]
        link.target.latches = [latch for latch in link.target.latches if getattr(latch, 'link', None) is not link]

    def serve_latched(self, reply, again, t, joint, keys):
        """Serves such a commit. Each of its ranges may lose its leader alone."""
        latches = []
        reply.append((yield from self.commit_latched(latches, again, t, joint, keys)))
        for latch in latches:
            yield
            if not latch.over:
                if latch.apply:
                    latch.apply()
                latch.home.latches = [other for other in latch.home.latches if other is not latch]


class World(Leaders):
    """The gateways' side of the protocol, faults and background jobs."""
    def ask(self, evaluate, writes, *of, reads=frozenset(), patient=True):
        def serve(reply, again): return self.serve(reply, again, set(writes), reads, evaluate, *of)
        return (yield from self.send(serve, patient))

    def send(self, serve, patient):
        """Retries a request until it is answered. Every attempt is executed, possibly long after the next one."""
        again = False
        while patient or not again or self.chance(.7):
            reply, lost = [], self.chance(.08)
            self.live.append(Process(serve(reply, again), self.timestamp))
            for _ in range(self.rng.randrange(40) if lost else STEPS_MAX):
                yield
                if reply and not lost:
                    return reply[0]
            again = True
        return UNKNOWN

    def outcome(self, primary, start, mode=END):
        """Pushes a transaction at its primary key, and recovers the outcome of an async commit."""
        found = yield from self.ask(self.push, [primary], primary, start, mode)
        if not isinstance(found, Intent):
            return found
        commit = found.at
        for key in found.others if self.bug != 'primary_only' else []:
            at = yield from self.ask(self.probe, [key], key, start)
            if at == ROLLED_BACK:
                return (yield from self.ask(self.push, [primary], primary, start, END_BLOCKED))
            commit = max(commit, at)
        return (yield from self.ask(self.decide, [primary], primary, start, commit, [primary, *found.others]))

    def wait_or_resolve(self, intent, upto, force):
        """Waits for or resolves an intent until it no longer blocks a read at `upto`."""
        key, start = intent.key, intent.start
        mode = ASK if not force else END if upto == FOREVER else END_UNLESS_OPEN
        while self.own(key, start):
            ending = yield from self.outcome(intent.primary, start, mode)
            if ending == OPEN and upto < FOREVER or ending > upto:
                passed = self.home([key]).passed
                passed[start] = max(upto, passed.get(start, 0))
                return
            if ending >= ROLLED_BACK:
                yield from self.ask(self.resolve, [key], key, start, ending)
            yield

    def clean_up(self, primary, start, keys):
        """Resolves a transaction's intents and, if it committed, removes its record."""
        ending = yield from self.outcome(primary, start)
        for key in keys:
            yield from self.ask(self.resolve, [key], key, start, ending)
        if ending != ROLLED_BACK:
            yield from self.ask(self.forget, [primary], primary, start)

    def wait_for_key(self, t, key, upto, force=False):
        """Waits until all commits to a key up to `upto` are applied. `force` aborts younger transactions."""
        while True:
            home, met = self.home([key]), self.foreign([key], t.start, upto)
            if any(key in latch.writes and latch.visible <= upto for latch in home.latches) or self.unsettled(home):
                yield
            elif met:
                yield from self.wait_or_resolve(met, upto, force and t.start < met.start)
            elif t.seen(key) < home.safe:
                raise Failed
            else:
                return

    def validate(self, t, keys, upto, force):
        for key in keys:
            yield from self.wait_for_key(t, key, upto, force)
            if self.changed(key, t.seen(key)):
                raise Failed

    def confirm(self, t):
        """Checks that the reads of a transaction without writes are current. It waits for nothing."""
        for key in sorted(t.reads) if self.bug != 'unchecked_early' else t.stale:
            home = self.home([key])
            is_busy = any(key in latch.writes for latch in home.latches) or key in self.intents or self.unsettled(home)
            if is_busy or self.changed(key, t.seen(key)) or t.seen(key) < home.safe:
                raise Failed
            yield

    def read(self, t, key):
        if t.early and self.chance(.5):
            # A follower has the state of some earlier timestamp, and has waited for the commits up to that.
            at = self.rng.randint(max(t.read - 12, 0), t.read)
            yield from self.wait_for_key(t, key, at)
            t.reads[key] = next(version.value for version in reversed(self.history[key]) if version.commit <= at)
            t.stale[key] = at if self.bug != 'trusts_stale' else t.read
            return
        yield from self.wait_for_key(t, key, t.read)
        versions = (version.value for version in reversed(self.versions[key]) if version.commit <= t.read)
        t.reads[key] = next(versions, None)

    def buffer(self, t, key):
        """Buffers a write. The row lock is best effort: after a long wait the transaction continues without it."""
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
        # A key that is written again keeps the read timestamp of its first write.
        t.writes[key] = None if self.chance(.5) else t.start, t.writes.get(key, (0, t.seen(key)))[1]

    def prewrite_all(self, t, mark):
        """Writes all intents, range by range; those of a large transaction in order, the primary one first."""
        left, latest = sorted(t.writes, key=lambda key: key if mark == 'open' else self.rng.random()), 0
        while left:
            part = [key for key in left if self.home(left[:1]).holds([key])]
            found = yield from self.ask(self.prewrite, part, t, mark, patient=False)
            if isinstance(found, Intent):
                yield from self.wait_or_resolve(found, FOREVER, t.start < found.start)
            elif found > ROLLED_BACK:
                latest, left = max(latest, found), [key for key in left if key not in part]
            elif found != MOVED:
                raise Failed
        return latest

    def commit_multi_range(self, t, primary):
        """Prewrites, takes the commit timestamp, validates and decides. An async commit only prewrites."""
        early = self.now()
        mark = self.rng.choice(['plain', 'open'] if t.unchecked() else ['plain', 'open', 'async', 'async', 'async'])
        mark = 'plain' if any(self.own(key, t.start) for key in t.writes) else mark  # A joint prewrite is not large.
        t.since = FOREVER if mark == 'open' else t.since
        try:
            commit = yield from self.prewrite_all(t, mark)
            if mark == 'async':
                return commit
            if mark == 'open' and self.bug != 'stays_open':
                # If the transaction is already rolled back, `decide` reports that.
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

    def ask_leaders(self, t, joint):
        """Sends its writes to one leader or, side by side, to several. A certain refusal precedes other answers."""
        parts, answers = {}, []
        leaders = self.rng.randint(1, 3) if joint and t.unchecked() else 1
        for key in sorted(t.writes):
            parts.setdefault(self.ranges.index(self.home([key])) % leaders, []).append(key)
        sends = [self.send(lambda reply, again, keys=keys: self.serve_latched(reply, again, t, joint, keys), False)
                 for keys in parts.values()]
        while sends:
            send = self.rng.choice(sends)
            try:
                yield next(send)
            except StopIteration as done:
                sends.remove(send)
                answers.append(done.value)
        return next((first for first in (ROLLED_BACK, TWO_PHASES, UNKNOWN) if first in answers), max(answers))

    def commit(self, t):
        """Commits in one round while one range holds everything."""
        while self.home(t.writes.keys() | t.unchecked()):
            found = yield from self.ask(self.commit_one_range, t.writes, t, reads=t.unchecked(), patient=False)
            if isinstance(found, Intent):
                yield from self.wait_or_resolve(found, FOREVER, t.start < found.start)
            elif found != MOVED:
                t.answer = found
                return
        joint, found = not self.home(t.writes), TWO_PHASES
        if self.chance(.5 if t.unchecked() else .2 * joint):
            found = yield from self.ask_leaders(t, joint)
        if joint and found == UNKNOWN:
            mixes = self.bug == 'mixed_protocols'
            found = TWO_PHASES if mixes else (yield from self.outcome(min(t.writes), t.start))
        elif not joint and found != TWO_PHASES:
            t.answer = found
            return
        t.answer = found if found != TWO_PHASES else (yield from self.commit_multi_range(t, min(t.writes)))
        t.answered, t.since = self.step, FOREVER
        yield from self.clean_up(min(t.writes), t.start, list(t.writes))

    def client(self, t):
        """Runs one transaction from start to end."""
        t.early, t.start = self.chance(.25), self.now()
        for _ in range(self.rng.randrange(60) if t.early else 0):  # It starts at a spare timestamp.
            yield
        t.began, t.issued, t.read = self.step, self.timestamp, t.start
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
                if t.early:
                    yield from self.confirm(t)
                t.answer = t.read = max(t.read, t.issued)
        except Failed:
            t.answer = ROLLED_BACK
        t.answered = min(t.answered, self.step)

    def change_leader(self, home):
        """Drops in-memory state. Each proposed entry is either applied or lost, and no response is sent."""
        for latch in home.latches if self.bug != 'old_entry' else []:
            latch.over = True
            if latch.apply and (latch.sure or self.chance(.5)):
                latch.apply()
        home.latches, home.locks, home.passed = [], {}, {}
        for link in self.links:
            link.open &= home not in (link.source, link.target)
            link.inherited |= home is link.target

    def split_or_merge(self, home):
        """Splits a range, or merges it with the next one, if neither has latches."""
        index = self.ranges.index(home) + 1
        after = self.ranges[index:index + 1]
        if any(near.latches for near in [home, *after]) and self.bug != 'hasty_split':
            return
        is_linked = any(near in (link.source, link.target) for link in self.links for near in after)
        if after and self.chance(.5) and not is_linked:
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
        """Starts background cleanup of a leftover record or intent."""
        decided = [(*of, keys) for of, (ending, keys) in self.records.items() if ending != ROLLED_BACK]
        if len(self.live) < BUSY and (decided or self.intents):
            left = self.clean_up(*self.rng.choice(decided)) if decided else self.wait_or_resolve(
                self.rng.choice(list(self.intents.values())), FOREVER, not self.live)
            self.live.append(Process(left, self.timestamp))

    def run_link(self):
        """Delivers a record of some link, or settles one that is closed or idle."""
        link = self.rng.choice(self.links)
        if link.open and link.records:
            self.deliver(link)
        elif not hasattr(link, 'settling') and (not link.open or self.chance(.02)):
            link.settling = True
            self.live.append(Process(self.settle(link), FOREVER))

    def die(self, _):
        self.live = [running for running in self.live if isinstance(running, Process) or self.chance(.9)]

    def run(self):
        """Runs everything to its end; returns the transactions."""
        transactions, events = [], [self.change_leader, self.split_or_merge, self.collect, self.clear, self.die]
        mixture = [self.rng.choice([1, 2, 12]) for _ in events]
        while self.live or self.intents or self.links or len(transactions) < TRANSACTIONS:
            self.step += 1
            assert self.step < STEPS_MAX, 'no progress within the step limit'
            if self.chance(.04):
                self.rng.choices(events, mixture)[0](self.rng.choice(self.ranges))
            if self.links and self.chance(.05):
                self.run_link()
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
    """Asserts the invariants on the history of all versions."""
    for t in transactions:
        made = [version.commit for versions in history for version in versions if version.start == t.start]
        assert made in ([], made[:1] * len(t.writes)), f'{t.start} wrote {len(t.writes)} keys, found at {made}'
        told = [t.answer] if t.answer > ROLLED_BACK else []
        assert made[:1] == told or t.answer == UNKNOWN or not t.writes, f'{t.start} was told {told}, found at {made}'
        t.point = made[0] if made else t.read
        # An early start reveals nothing unless it is confirmed or commits.
        for key, seen in t.reads.items() if not t.early or made or t.answer > ROLLED_BACK else []:
            for point in (t.point,) if t.early else (t.read, t.point):
                known = (v.value for v in reversed(history[key]) if v.commit <= point and v.start != t.start)
                assert next(known) == seen, f'{t.start} read {seen} of key {key}, which is wrong at {point}'
    for first in [t for t in transactions if t.answer > ROLLED_BACK]:
        # Only an early start can share its point with an earlier transaction.
        late = [t.start for t in transactions if first.answered < t.began
                and (first.point > t.point and t.answer > ROLLED_BACK if t.early else first.point >= t.point)]
        assert not late, f'{late} began after {first.start} was acknowledged, but are ordered before it'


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
