// Users and roles. A user without the root role sees only their own.

import { call, mapCalls } from "../../client/http.js";
import { identity } from "../../client/identity.js";
import { shortKey, showName } from "../../lib/bytes.js";
import { h, patch, rememberFocus } from "../../lib/dom.js";
import { successive } from "../../lib/poll.js";
import { AFTER_ALL, fromRequest, prefixOf } from "../../lib/spans.js";
import { badge, button, card, iconButton, muted, pageHeader } from "../../parts/controls.js";
import { empty, failure, loading, notice } from "../../parts/states.js";
import { table } from "../../parts/table.js";
import { ACCESS, accessForms } from "./forms.js";

/** @import { Permission } from "../../client/types.js" */
/** @typedef {ReturnType<typeof accessForms> | null} Forms Null if the user may change nothing. */
/** @typedef {{name: string, roles: string[]}} User */
/** @typedef {{name: string, permissions: Permission[]}} Role */

/**
 * The keys of a permission, and their kind.
 * @param {Permission} permission
 */
function keysOf(permission) {
  const span = fromRequest(permission);
  const prefix = prefixOf(span);
  if (!permission.range_end) return [shortKey(span.start), "key"];
  if (prefix !== null) return prefix ? [shortKey(prefix), "prefix"] : ["all keys", ""];
  return span.end === AFTER_ALL
    ? [shortKey(span.start), "and after"]
    : [`${shortKey(span.start)} to ${shortKey(span.end)}`, "range"];
}

/** @param {{name: string}} named */
const nameCell = ({ name }) => h("strong", {}, showName(name));

/** @type {(users: User[], roles: string[], forms: Forms) => HTMLElement} */
function usersCard(users, roles, forms) {
  /** @param {User} user */
  const chips = ({ name, roles: held }) =>
    held.map((role) => {
      const revoke =
        forms &&
        iconButton("close", `Revoke ${showName(role)} from ${showName(name)}`, () => forms.revokeRole(name, role));
      return h("span", { class: "chip" }, showName(role), revoke);
    });
  /** @type {import("../../parts/table.js").Column<User>[]} */
  const columns = [
    ["User", nameCell],
    ["Roles", (user) => (user.roles.length ? h("div", { class: "chips" }, chips(user)) : muted("None")), "rest"],
  ];
  if (forms) {
    /** @param {User} user */
    const actions = ({ name, roles: held }) => {
      const others = [...new Set([...roles, "root"])].filter((role) => !held.includes(role));
      return [
        others.length > 0 &&
          iconButton("plus", `Grant a role to ${showName(name)}`, () => forms.grantRole(name, others)),
        iconButton("trash", `Delete user ${showName(name)}`, () => forms.deleteUser(name)),
      ];
    };
    columns.push(["Actions", actions, "number"]);
  }
  const body = users.length
    ? table("Users", columns, users)
    : empty("users", "No users.", "Start with a user named root.");
  return card("Users", forms && button("New user", forms.addUser, { icon: "plus" }), body);
}

/** @type {(roles: Role[], forms: Forms) => HTMLElement} */
function rolesCard(roles, forms) {
  /** @param {Role} role */
  function grants({ name, permissions }) {
    if (name === "root") return muted("Every key, and all administration");
    const lines = permissions.map((permission) => {
      const [keys, kind] = keysOf(permission);
      const { permType = "READ" } = permission;
      const revoke = () => forms?.revokePermission(name, permission, keys);
      return h(
        "div",
        { class: "grant" },
        badge(ACCESS[permType], permType === "READ" ? "neutral" : "info"),
        h("span", { class: "mono" }, keys),
        muted(kind),
        forms && iconButton("close", `Revoke ${keys} from ${showName(name)}`, revoke),
      );
    });
    return lines.length ? lines : muted("None");
  }
  /** @type {import("../../parts/table.js").Column<Role>[]} */
  const columns = [
    ["Role", nameCell],
    ["Permissions", grants, "rest"],
  ];
  if (forms) {
    /** @param {Role} role */
    const actions = ({ name, permissions }) => [
      name !== "root" &&
        iconButton("plus", `Grant a permission to ${showName(name)}`, () => forms.grantPermission(name, permissions)),
      iconButton("trash", `Delete role ${showName(name)}`, () => forms.deleteRole(name)),
    ];
    columns.push(["Actions", actions, "number"]);
  }
  const body = roles.length
    ? table("Roles", columns, roles)
    : empty("lock", "No roles.", "A role grants access to keys.");
  return card("Roles", forms && button("New role", forms.addRole, { icon: "plus" }), body);
}

function authNotice() {
  const { exposure } = identity.config;
  const command = h("code", {}, "etcdctl auth enable");
  const advice = ["Every client may do anything. Create the user root with the role root, then run ", command, "."];
  return notice(
    "warning",
    "Authentication is off.",
    advice,
    exposure && h("p", {}, exposure.message, " ", exposure.remedy),
  );
}

/**
 * @param {AbortSignal} signal Of this read.
 * @param {AbortSignal} viewSignal A dialog outlasts the read that has drawn its button.
 */
async function read(signal, viewSignal) {
  const { isRoot, user, config } = identity;
  if (!isRoot && !user)
    return empty("lock", "This needs the root role.", "Use the certificate of a user with that role.");
  const [{ users: names = [] }, { roles: all }] = isRoot
    ? await Promise.all([call("auth/user/list", {}, signal), call("auth/role/list", {}, signal)])
    : [{ users: [user] }, { roles: undefined }];
  const users = await mapCalls(names, async (name) => ({
    name,
    roles: (await call("auth/user/get", { name }, signal)).roles ?? [],
  }));
  const roleNames = isRoot ? (all ?? []) : users[0].roles;
  const roles = await mapCalls(roleNames, async (name) => ({
    name,
    permissions: (await call("auth/role/get", { role: name }, signal)).perm ?? [],
  }));
  const forms = isRoot && !config.read_only ? accessForms(viewSignal) : null;
  return [identity.authEnabled === false && authNotice(), usersCard(users, roleNames, forms), rolesCard(roles, forms)];
}

/**
 * Redraws the lists in place. A button keeps the focus, even if its row has moved.
 * @type {(body: HTMLElement, content: import("../../lib/dom.js").Child) => void}
 */
function redraw(body, content) {
  const name = body.contains(document.activeElement) && document.activeElement?.ariaLabel;
  const restoreFocus = rememberFocus();
  patch(body, content);
  [...body.querySelectorAll("button")].find(({ ariaLabel }) => ariaLabel === name)?.focus({ preventScroll: true });
  restoreFocus();
}

/** @type {import("../../shell.js").View} */
export function view(_, signal) {
  const body = h("div", { class: "stack access" }, loading());
  const progress = h("span", { class: "muted", role: "status" });
  const nextSignal = successive(signal);

  async function update() {
    const current = nextSignal();
    progress.textContent = "Reading…";
    const content = await read(current, signal).catch((error) => failure(error, update));
    if (current.aborted) return;
    progress.textContent = "";
    redraw(body, content);
  }

  update();
  const description = identity.isRoot ? "Who may read and write which keys." : "Your roles. Only root sees the others.";
  return { content: [pageHeader("Users and roles", description, progress), body], update };
}
