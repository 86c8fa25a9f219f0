// Line icons on a grid of 20 by 20.

import { svg } from "../lib/dom.js";

const CIRCLE = "M10 2.5a7.5 7.5 0 1 0 0 15a7.5 7.5 0 0 0 0-15z";
const PATHS = {
  overview: "M2 10.5h3.5l2.2-6 4.4 11 2.2-5H18",
  usage: "M3 3h14v14H3zM10.5 3v14M10.5 10.5H17M13.8 10.5V17",
  key: "M6.5 10a3.5 3.5 0 1 0 0 7a3.5 3.5 0 0 0 0-7zM9 11l7.5-7.5M14 6l2.5 2.5M11.8 8.2l1.7 1.7",
  watch:
    "M10 8.7v2.6M8.7 10h2.6M6.5 6.5a5 5 0 0 0 0 7M13.5 6.5a5 5 0 0 1 0 7" +
    "M4 4a8.5 8.5 0 0 0 0 12M16 4a8.5 8.5 0 0 1 0 12",
  lease: "M10 4.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 0 0 0-13zM10 7.8V11l2.2 1.5M8 2h4",
  users:
    "M8 3.5a3 3 0 1 0 0 6a3 3 0 0 0 0-6zM2.5 16.5c.4-5.5 10.6-5.5 11 0M13.5 4a3 3 0 0 1 0 5M15.5 12.7q1.8 1.2 2 3.8",
  folder: "M2.5 4.5h5l1.7 2h8.3v9.5h-15z",
  file: "M5 2.5h6.5L15.5 6.5v11H5zM11 2.5V7h4.5",
  chevron: "M8 5.5l4.5 4.5L8 14.5",
  search: "M9 3.5a5.5 5.5 0 1 0 0 11a5.5 5.5 0 0 0 0-11zM13 13l4 4",
  plus: "M10 4.5v11M4.5 10h11",
  close: "M5.5 5.5l9 9M14.5 5.5l-9 9",
  edit: "M3.5 16.5l.8-3.6 9.5-9.5 2.8 2.8-9.5 9.5zM12 5.2L14.8 8",
  trash: "M3.5 5.5h13M8 5.5V3h4v2.5M5 5.5l.8 11.5h8.4L15 5.5",
  download: "M10 3v10M6 9l4 4 4-4M4 17h12",
  refresh: "M16.3 11a6.4 6.4 0 1 1-1.3-5l1.5 1.5M16.5 3.5v4h-4",
  restore: "M3.7 11a6.4 6.4 0 1 0 1.3-5L3.5 7.5M3.5 3.5v4h4M10 7v3.3l2.2 1.4",
  pause: "M7 4.5v11M13 4.5v11",
  play: "M6 4l10 6-10 6z",
  lock: "M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3",
  logout: "M8 3.5H4v13h4M8.5 10H17M13.5 6.5L17 10l-3.5 3.5",
  ok: `${CIRCLE}M6.8 10.2l2.2 2.2 4.2-4.6`,
  warning: "M10 3l8 13.5H2zM10 8.2v3.6M10 14.1v.1",
  blocker: `${CIRCLE}M7.5 7.5l5 5M12.5 7.5l-5 5`,
  info: `${CIRCLE}M10 9.5v4M10 6.6v.1`,
};

/** @typedef {keyof typeof PATHS} IconName */

/** @param {IconName} name */
export const icon = (name) =>
  svg("svg", { class: "icon", viewBox: "0 0 20 20", "aria-hidden": "true" }, svg("path", { d: PATHS[name] }));
