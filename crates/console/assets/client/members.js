// Names the member that a figure comes from. Behind a proxy, each reply may come from another one.

import { label } from "../lib/bytes.js";
import { hexId } from "../lib/format.js";
import { call } from "./http.js";

/** @import { Header } from "./types.js" */

/** @type {Map<string | undefined, string | undefined>} */
let names = new Map();

/** @type {(reply: {header?: Header}, signal: AbortSignal) => Promise<string>} */
export async function sourceOf({ header }, signal) {
  if (!names.get(header?.member_id)) {
    const { members = [] } = await call("cluster/member/list", {}, signal).catch(() => ({ members: [] }));
    names = new Map(members.map(({ ID, name }) => [ID, name]));
  }
  return label(names.get(header?.member_id) ?? `member ${hexId(header?.member_id)}`);
}
