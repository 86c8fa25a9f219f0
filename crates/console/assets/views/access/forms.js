// The dialogs that change users and roles.

import { write } from "../../client/http.js";
import { parseKey, showName, toBase64 } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { go } from "../../lib/route.js";
import { prefixSpan, toRequest } from "../../lib/spans.js";
import { field, input } from "../../parts/controls.js";
import { openDialog } from "../../parts/dialog.js";
import { toast } from "../../parts/states.js";

/** @import { Permission } from "../../client/types.js" */
/** @import { Child } from "../../lib/dom.js" */
/** @typedef {`auth/${"user" | "role"}/${"add" | "delete" | "grant" | "revoke"}`} Path */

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
  /** @type {(title: string, verb: string, body: Child, path: Path, request: () => object) => void} */
  function ask(title, verb, body, path, request) {
    openDialog({ title, verb, signal, danger: /delete|revoke/.test(path) }, body, async () => {
      await write(path, request());
      toast("Saved.");
      if (!signal.aborted) go("access");
      return true;
    });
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
    /** @param {string} name */
    grantPermission(name) {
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
      const body = [field("Key or prefix", key), field("Applies to", scope), field("Access", type)];
      ask(`Grant a permission to ${showName(name)}`, "Grant", body, "auth/role/grant", () => {
        const path = scope.value === "all" ? "" : parseKey(key.value);
        const range = scope.value === "key" ? { key: toBase64(path) } : toRequest(prefixSpan(path));
        return { name, perm: { permType: type.value, ...range } };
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
