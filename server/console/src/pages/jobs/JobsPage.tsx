// The state of the backups, their schedules, and all other jobs.

import type { ComponentChildren } from "preact";
import type { Cluster } from "../../api/types";
import { openDialog } from "../../parts/Dialog";
import { Icon } from "../../parts/Icon";
import { Card, PageHeading, Tile } from "../../parts/layout";
import { Age, Empty, Loaded, NeedsMonitor, Notice } from "../../parts/states";
import { useBrowserTime, useCluster, useSession } from "../../state/context";
import { usePoll } from "../../state/poll";
import { dateTime, sentence } from "../../text/format";
import { BackupDialog, RestoreDialog } from "./dialogs";
import { JobList } from "./JobList";
import { type Job, SCHEDULE, listJobs } from "./jobs";

function isLiveSchedule(job: Job): boolean {
  return job.kind === SCHEDULE && job.finished_ms === null;
}

function jobsEveryMs(jobs: Job[] | undefined): number {
  return jobs?.some((job) => job.kind !== SCHEDULE && /running|reverting/.test(job.state)) ? 1_000 : 5_000;
}

/** The folder of the newest backup that has not failed. The description of one in S3 lacks its keys. */
function lastFolder(jobs: Job[]): string {
  const backups = jobs.filter(({ kind, state }) => kind.startsWith("backup") && state !== "failed");
  return backups.map(({ description }) => / to (\/.*)$/.exec(description)?.[1]).find(Boolean) ?? "";
}

function MomentTile({ label, at, absent }: { label: string; at: number | null; absent: string }) {
  const browserTime = useBrowserTime();
  return (
    <Tile label={label} note={at === null ? absent : dateTime(at)}>
      {at === null ? (
        "None"
      ) : (
        <>
          <Age at={browserTime(at)} /> <small>ago</small>
        </>
      )}
    </Tile>
  );
}

/** The node learns of a new schedule after the list of jobs has it. */
function BackupState({ backup, jobs }: { backup: Cluster["backup"]; jobs?: Job[] }) {
  const failing = backup.schedules.filter(({ error }) => error !== null);
  return (
    <>
      <dl class="tiles">
        <MomentTile label="Latest restorable moment" at={backup.restorable_until} absent="There is no backup" />
        <MomentTile label="Last verification" at={backup.verified_at} absent="A schedule reads each full backup back" />
        <Tile
          label="Schedules"
          note={failing.length > 0 ? `${failing.length} failing` : "A schedule records every change"}
        >
          {(jobs?.filter(isLiveSchedule) ?? backup.schedules).length}
        </Tile>
      </dl>
      {failing.map(({ job, error }) => (
        <Notice key={job} tone="warning">
          {sentence(error ?? "")}
        </Notice>
      ))}
    </>
  );
}

export function JobsPage() {
  const { is_monitor, is_superuser } = useSession();
  const cluster = useCluster();
  const jobs = usePoll(is_monitor ? ["jobs"] : null, listJobs, { everyMs: jobsEveryMs });
  const dialog = { folder: lastFolder(jobs.data ?? []), onDone: jobs.reload };
  const button = (content: ComponentChildren, opened: ComponentChildren, style = "") => (
    <button type="button" class={style} onClick={() => openDialog(opened)}>
      {content}
    </button>
  );
  const list = (label: string, chosen: Job[], empty: ComponentChildren) =>
    chosen.length > 0 ? <JobList label={label} jobs={chosen} onDone={jobs.reload} /> : empty;
  const noSchedule = (
    <Empty icon="jobs" title="No schedule keeps the cluster backed up">
      With one, any moment of the last week can be restored.
    </Empty>
  );
  const noJob = <Empty title="There are no jobs">Backups, restores, index builds and imports appear here.</Empty>;
  return (
    <>
      <PageHeading title="Backups and jobs">
        {is_superuser && (
          <>
            {button(
              <>
                <Icon name="undo" /> Restore
              </>,
              <RestoreDialog {...dialog} />,
            )}
            {button(
              <>
                <Icon name="statements" /> Schedule backups
              </>,
              <BackupDialog {...dialog} isSchedule />,
            )}
            {button(
              <>
                <Icon name="jobs" /> Back up now
              </>,
              <BackupDialog {...dialog} />,
              "primary",
            )}
          </>
        )}
      </PageHeading>
      {!is_monitor && <NeedsMonitor what="backups and jobs" />}
      {cluster.data && <BackupState backup={cluster.data.backup} jobs={jobs.data} />}
      {is_monitor && jobs.data && (
        <Card title="Schedules">{list("List of schedules", jobs.data.filter(isLiveSchedule), noSchedule)}</Card>
      )}
      {is_monitor && (
        <Card title="Jobs">
          <Loaded from={jobs}>
            {(all) =>
              list(
                "List of jobs",
                all.filter((job) => !isLiveSchedule(job)),
                noJob,
              )
            }
          </Loaded>
        </Card>
      )}
    </>
  );
}
