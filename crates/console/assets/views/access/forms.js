// The dialogs that change users and roles.

import { call, write } from "../../client/http.js";
import { parseKey, showName, toBase64 } from "../../lib/bytes.js";
import { h, patch } from "../../lib/dom.js";
import { go } from "../../lib/route.js";
import { prefixSpan, toRequest } from "../../lib/spans.js";
import { field, input } from "../../parts/controls.js";
import { openDialog } from "../../parts/dialog.js";
import { notice, toast } from "../../parts/states.js";

/** @import { Permission } from "../../client/types.js" */
/** @import { Child } from "../../lib/dom.js" */
/** @typedef {`auth/${"user" | "role"}/${"add" | "delete" | "grant" | "revoke"}`} Path */

export const ACCESS = { READ: "Read", WRITE: "Write", READWRITE: "Read, write" };

/**
 * The access that a grant would replace with another. Like etcd, rusd looks only at the first permission that begins
 * at the same key, and replaces it if it also has the same end.
 * @type {(held: Permission[], wanted: Permission) => keyof typeof ACCESS | undefined}
 */
function replacedBy(held, wanted) {
  const first = held.find(({ key }) => key === wanted.key);
  if (!first || first.range_end !== wanted.range_end) return undefined;
  const { permType = "READ" } = first;
  return permType === wanted.permType ? undefined : permType;
}

/** @type {(held: Permission[], wanted: Permission) => HTMLElement | undefined} */
function replacementNotice(held, wanted) {
  const [old, { permType = "READ" }] = [replacedBy(held, wanted), wanted];
  if (!old) return undefined;
  const title = `This replaces “${ACCESS[old]}” on these keys with “${ACCESS[permType]}”.`;
  if (permType === "READWRITE") return notice("info", title);
  return notice("warning", title, "To allow both, choose “Read and write”.");
}

/** @param {[value: string, text: string][]} choices */
const select = (choices) =>
  h(
    "select",
    { required: true },
    choices.map(([value, text]) => h("option", { value }, text)),
  );

/** A name is trimmed, because one with a space at its end would look like another. */
const nameInput = () => input({ required: true, pattern: ".*\\S.*", title: "A name needs more than spaces." });

/** @param {AbortSignal} signal */
export function accessForms(signal) {
  /** @type {(path: Path, request: object) => Promise<boolean>} */
  async function save(path, request) {
    await write(path, request);
    toast("Saved.");
    if (!signal.aborted) go("access");
    return true;
  }

  /** @type {(title: string, verb: string, body: Child, path: Path, request: () => object) => void} */
  function ask(title, verb, body, path, request) {
    openDialog({ title, verb, signal, danger: /delete|revoke/.test(path) }, body, () => save(path, request()));
  }

  /** @type {(title: string, verb: string, effect: string, path: Path, request: object) => void} */
  const confirm = (title, verb, effect, path, request) => ask(title, verb, h("p", {}, effect), path, () => request);

  return {
    addUser() {
      const name = nameInput();
      const password = input({ type: "password", autocomplete: "new-password", required: true });
      const body = [field("User name", name), field("Password", password)];
      ask("New user", "Create", body, "auth/user/add", () => ({ name: name.value.trim(), password: password.value }));
    },
    addRole() {
      const name = nameInput();
      ask("New role", "Create", field("Role name", name), "auth/role/add", () => ({ name: name.value.trim() }));
    },
    /** @type {(user: string, roles: string[]) => void} */
    grantRole(user, roles) {
      const role = select(roles.map((name) => [name, showName(name)]));
      const request = () => ({ user, role: role.value });
      ask(`Grant a role to ${showName(user)}`, "Grant", field("Role", role), "auth/user/grant", request);
    },
    /** @type {(name: string, held: Permission[]) => void} */
    grantPermission(name, held) {
      const key = input({ class: "mono", required: true });
      const scope = select([
        ["prefix", "Every key with this prefix"],
        ["key", "Only this key"],
        ["all", "All keys"],
      ]);
      scope.onchange = () => (key.disabled = scope.value === "all");
      const type = select([
        ["READ", "Read"],
        ["READWRITE", "Read and write"],
        ["WRITE", "Write"],
      ]);
      const wanted = () => {
        const path = scope.value === "all" ? "" : parseKey(key.value);
        const range = scope.value === "key" ? { key: toBase64(path) } : toRequest(prefixSpan(path));
        return /** @type {Permission} */ ({ permType: type.value, ...range });
      };
      const effect = h("div", { class: "stack", tabindex: -1 });
      // An empty prefix would mean all keys.
      const explain = () => patch(effect, (key.value || scope.value === "all") && replacementNotice(held, wanted()));
      key.oninput = scope.oninput = type.oninput = explain;
      const body = [field("Key or prefix", key), field("Applies to", scope), field("Access", type), effect];
      openDialog({ title: `Grant a permission to ${showName(name)}`, verb: "Grant", signal }, body, async ({ say }) => {
        const perm = wanted();
        const announced = replacedBy(held, perm);
        held = (await call("auth/role/get", { role: name }, signal)).perm ?? [];
        const replaced = replacedBy(held, perm);
        if (!replaced || replaced === announced) return save("auth/role/grant", { name, perm });
        explain();
        effect.focus();
        say(notice("blocker", "Conflict: the role was changed meanwhile.", "Nothing was granted."));
        return false;
      });
    },
    /** @type {(name: string, role: string) => void} */
    revokeRole: (name, role) =>
      confirm(
        "Revoke this role?",
        "Revoke",
        `${showName(name)} loses the role ${showName(role)}.`,
        "auth/user/revoke",
        {
          name,
          role,
        },
      ),
    /** @type {(role: string, permission: Permission, keys: string) => void} */
    revokePermission(role, { key, range_end }, keys) {
      const effect = `${showName(role)} loses its access to ${keys}.`;
      confirm("Revoke this permission?", "Revoke", effect, "auth/role/revoke", { role, key, range_end });
    },
    /** @param {string} name */
    deleteUser: (name) =>
      confirm("Delete this user?", "Delete", `${showName(name)} can no longer sign in.`, "auth/user/delete", { name }),
    /** @param {string} role */
    deleteRole: (role) =>
      confirm("Delete this role?", "Delete", `Every user loses the role ${showName(role)}.`, "auth/role/delete", {
        role,
      }),
  };
}
