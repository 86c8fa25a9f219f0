// The busiest prefixes, keys and clients.

import { fromBase64, label } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { compact, integer, size } from "../../lib/format.js";
import { badge, keyLink, meter, muted } from "../../parts/controls.js";
import { empty } from "../../parts/states.js";
import { table } from "../../parts/table.js";
import { childLink } from "./treemap.js";

/** @import { Client, Rates } from "../../client/types.js" */

/** @param {number | undefined} perSecond */
const rate = (perSecond) => (!perSecond ? muted("0") : perSecond < 0.1 ? "<0.1" : compact(perSecond));

const idle = (title = "No recent requests.") => empty("overview", title, "Each member counts only its own clients.");

/** @param {Rates} rates */
export const isBusy = ({ reads, writes, watch_events: events }) => Boolean(reads || writes || events);

/** @type {(name: string, column: string, rows: Rates[] | undefined, isChosen: boolean) => HTMLElement} */
export function ratesTable(name, column, all = [], isChosen) {
  const rows = all.filter(isBusy);
  if (!rows.length) return idle(isChosen ? "No recent requests under this prefix." : undefined);

  return table(
    name,
    [
      [column, (row) => keyLink(fromBase64(row.prefix), childLink(row)), "fill"],
      ["Reads", (row) => rate(row.reads), "number"],
      ["Writes", (row) => rate(row.writes), "number"],
      ["Events", (row) => rate(row.watch_events), "number"],
    ],
    rows,
  );
}

/** @param {Client[] | undefined} clients */
export function clientsTable(clients) {
  if (!clients?.length) return idle();
  const most = Math.max(...clients.map((client) => client.per_second?.requests ?? 0));
  /** @param {Client} client */
  const requests = ({ per_second: load }) =>
    h("div", { class: "bar" }, meter((load?.requests ?? 0) / most), h("span", {}, rate(load?.requests)));
  return table(
    "Busiest clients",
    [
      ["Client", ({ name, kind = "" }) => [h("strong", {}, label(name ?? "Other clients")), badge(kind)], "fill"],
      ["Requests", requests, "number"],
      ["Received", (client) => size(client.per_second?.bytes_in), "number"],
      ["Sent", (client) => size(client.per_second?.bytes_out), "number"],
      ["Rejected", (client) => rate(client.per_second?.rejections), "number"],
      ["Connections", (client) => integer(client.open_connections), "number"],
    ],
    clients,
  );
}
