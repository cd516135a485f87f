// The icons, as strokes on a grid of 24 units. They are decoration: a text or label always accompanies them.

const CIRCLE = "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18z";

const PATHS = {
  overview: "M3 12h4l3-8 4 16 3-8h4",
  cluster: "M9 3h6v6H9zM2 15h6v6H2zM16 15h6v6h-6zM10 9l-4 6M14 9l4 6M8 18h8",
  statements: `${CIRCLE}M12 7v5l3 2`,
  data: "M4 6c0-4 16-4 16 0s-16 4-16 0v12c0 4 16 4 16 0V6M4 12c0 4 16 4 16 0",
  sql: "M3 4h18v16H3zM7 9l3 3-3 3M13 15h4",
  jobs: "M3 4h18v5H3zM5 9v11h14V9M10 13h4",
  replication: "M4 8h15M15 4l4 4-4 4M20 16H5M9 12l-4 4 4 4",
  events: "M9 6h12M9 12h12M9 18h12M4 6h.01M4 12h.01M4 18h.01",
  ok: `${CIRCLE}M8 12.5l3 3 5-6`,
  warning: "M12 3.5L2.5 20h19zM12 10v4M12 17v.01",
  critical: `${CIRCLE}M9 9l6 6M15 9l-6 6`,
  info: `${CIRCLE}M12 11v5M12 8v.01`,
  lock: "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4",
  empty: "M3 13l3-8h12l3 8v6H3zM3 13h5l2 3h4l2-3h5",
  sun: "M12 8a4 4 0 1 0 0 8 4 4 0 0 0 0-8zM12 2v2M12 20v2M2 12h2M20 12h2M5 5l1 1M18 18l1 1M5 19l1-1M18 6l1-1",
  moon: "M20 14.5A8.5 8.5 0 1 1 9.5 4 7 7 0 0 0 20 14.5z",
  leave: "M10 4H4v16h6M15 8l4 4-4 4M19 12H9",
  play: "M7 4.5v15l12-7.5z",
  stop: "M6 6h12v12H6z",
  plus: "M12 5v14M5 12h14",
  close: "M6 6l12 12M18 6L6 18",
  download: "M12 4v11M7 11l5 5 5-5M5 20h14",
  refresh: "M20 12a8 8 0 1 1-2.5-5.8L20 9M20 4v5h-5",
  undo: "M4 12a8 8 0 1 0 2.5-5.8L4 9M4 4v5h5",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class={name === "play" || name === "stop" ? "icon solid" : "icon"} viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
