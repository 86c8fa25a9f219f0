// rusd's own version of each member. The report of `doctor` has only the etcd version that a member reports.

import { call } from "../../client/http.js";

/** @import { Member } from "../../client/types.js" */

const MAX_AGE_MS = 30_000;
const TIMEOUT_MS = 3000;

/** @type {Map<string, {version?: string, at: number}>} */
const known = new Map();

/** @type {(id: string, signal: AbortSignal) => Promise<string | undefined>} */
async function read(id, signal) {
  const request = { member_id: BigInt(`0x${id}`).toString() };
  const { facts = "{}" } = await call("rusd/diagnosis/examine", request, signal, TIMEOUT_MS);
  return /^rusd_build_info\{.*\bversion="([^"]+)"/m.exec(JSON.parse(facts).metrics ?? "")?.[1];
}

/**
 * Adds `rusd_version` where it is known. An unreachable member is forgotten, because it may return upgraded.
 * @type {(members: Member[], signal: AbortSignal) => Promise<Member[]>}
 */
export async function withVersions(members, signal) {
  const ids = members.filter(({ kind }) => kind === "rusd").map(({ id }) => id);
  for (const [id, { at }] of known) {
    if (!ids.includes(id) || performance.now() - at > MAX_AGE_MS) known.delete(id);
  }
  /** @param {string} id */
  const learn = async (id) => {
    const version = await read(id, signal).catch(() => undefined);
    if (!signal.aborted) known.set(id, { version, at: performance.now() });
  };
  await Promise.all(ids.filter((id) => !known.has(id)).map(learn));
  return members.map((member) => ({ ...member, rusd_version: known.get(member.id)?.version }));
}
