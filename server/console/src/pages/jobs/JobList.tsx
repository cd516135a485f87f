// The list of jobs with their progress.

import { Bar } from "../../parts/layout";
import { type Column, Table } from "../../parts/Table";
import { UNKNOWN, dateTime, duration } from "../../text/format";
import { type Job, JobButtons, JobState } from "./jobs";

function Progress({ job }: { job: Job }) {
  if (job.finished_ms !== null) return <>took {duration(Number(job.finished_ms) - Number(job.created_ms))}</>;
  if (job.progress === null) return <>{UNKNOWN}</>;
  return (
    <>
      {Math.floor(Number(job.progress) * 100)} % <Bar share={Number(job.progress)} />
    </>
  );
}

export function JobList({ label, jobs, onDone }: { label: string; jobs: Job[]; onDone: () => void }) {
  const columns: Column<Job>[] = [
    { title: "Job", cell: ({ id }) => id },
    {
      title: "Description",
      kind: "wide",
      cell: ({ description, error, status }) => (
        <>
          {description}
          <p class={error ? "note failure" : "note"}>{error ?? status}</p>
        </>
      ),
    },
    { title: "State", cell: (job) => <JobState job={job} /> },
    { title: "Progress", kind: "figure", cell: (job) => <Progress job={job} /> },
    { title: "Started", cell: ({ created_ms }) => dateTime(Number(created_ms)) },
    { title: "Actions", kind: "buttons", cell: (job) => <JobButtons job={job} onDone={onDone} /> },
  ];
  return <Table label={label} columns={columns} rows={jobs} rowKey={({ id }) => id} pageRows={15} />;
}
