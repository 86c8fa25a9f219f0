// The messages that the pages read. Bytes are base64, 64-bit integers are strings, and zero fields are absent.

/** @typedef {{cluster_id?: string, member_id?: string, revision?: string, raft_term?: string}} Header */
/**
 * @typedef {{key: string, value?: string, create_revision?: string, mod_revision: string, version?: string,
 *   lease?: string}} KeyValue
 */
/** @typedef {{header: Header, kvs?: KeyValue[], more?: boolean, count?: string}} Range */
/** @typedef {{response_range?: Range, response_delete_range?: {deleted?: string}}} TxnResult */
/** @typedef {{type?: "DELETE", kv: KeyValue}} WatchEvent */
/**
 * @typedef {{header: Header, created?: boolean, canceled?: boolean, cancel_reason?: string, compact_revision?: string,
 *   fragment?: boolean, events?: WatchEvent[]}} WatchResponse
 */
/** @typedef {{ID?: string, TTL?: string, grantedTTL?: string, keys?: string[]}} Lease */
/** @typedef {{permType?: "READ" | "WRITE" | "READWRITE", key?: string, range_end?: string}} Permission */
/** @typedef {{ID: string, name?: string, clientURLs?: string[], isLearner?: boolean}} ListedMember */
/**
 * @typedef {{header: Header, version?: string, leader?: string, raftTerm?: string, raftIndex?: string,
 *   dbSize?: string, dbSizeInUse?: string, dbSizeQuota?: string, errors?: string[]}} Status
 */
/**
 * @typedef {{name?: string, id: string, endpoint?: string, kind?: string, version?: string, role?: string,
 *   health?: string, lag_entries?: string, db_bytes?: string, quota_bytes?: string, fsync_p99_seconds?: number,
 *   lag_seconds?: number, alarms?: string[], rusd_version?: string}} Member
 */
/** @typedef {{level: string, check: string, message: string, remedy?: string}} Finding */
/** @typedef {{backup_age_seconds?: number, members?: Member[], findings?: Finding[]}} Report */
/** @typedef {{time_ms: string} & Record<string, string | number | undefined>} Sample */
/**
 * @typedef {{member_id?: string, member_name?: string, interval_ms?: string, now_ms: string,
 *   samples?: Sample[]}} Metrics
 */
/**
 * @typedef {{prefix?: string, is_key?: boolean, keys?: string, bytes?: string, history_bytes?: string,
 *   leased_keys?: string}} Size
 */
/** @typedef {{total?: Size, children?: Size[], next?: string, examined?: string}} Sizes */
/**
 * @typedef {{prefix?: string, is_key?: boolean, reads?: number, writes?: number, watch_events?: number}} Rates
 */
/** @typedef {{requests?: number, bytes_in?: number, bytes_out?: number, rejections?: number}} Traffic */
/** @typedef {{kind?: string, name?: string, per_second?: Traffic, open_connections?: number}} Client */
/**
 * @typedef {{quota: {prefix?: string, max_bytes?: string, max_keys?: string, dry_run?: boolean}, bytes?: string,
 *   keys?: string, exceeded?: string}} QuotaStatus
 */
/** @typedef {{prefix?: string, history_bytes?: string, max_history_bytes?: string}} HistoryStatus */
/**
 * @typedef {{limit: {user?: string, prefix?: string, requests_per_second?: string, bytes_per_second?: string,
 *   address?: string, dry_run?: boolean}, exceeded?: string}} LimitStatus
 */
/**
 * @typedef {{format: string, size: number, text: string | null, truncated: boolean, secret: boolean,
 *   kubernetes: {api_version: string, kind: string, name: string, namespace: string} | null,
 *   encryption: {provider: string, name: string} | null, note: string | null}} Decoded
 */
/**
 * @typedef {{op: "equal" | "delete" | "insert", old: number | null, new: number | null,
 *   parts: {text: string, changed: boolean}[], has_line_feed: boolean}} DiffLine
 */
/**
 * @typedef {{identical: boolean, secret: boolean, added: number, removed: number, truncated: boolean,
 *   hunks: {lines: DiffLine[]}[]}} Diff
 */
/**
 * @typedef {{mode: "server" | "rusdctl", version: string, read_only: boolean, auth_enabled: boolean | null,
 *   exposure: {message: string, remedy: string} | null}} Config
 */

/**
 * The reply of each path. A path that starts with `api/` is the console's own. The others are below `/v3/`.
 * @typedef {{
 *   "api/config": Config,
 *   "api/session": {session: string, user: string | null},
 *   "api/leader": {has_leader: boolean},
 *   "api/decode": Decoded,
 *   "api/diff": Diff,
 *   "kv/range": Range,
 *   "kv/txn": {header: Header, succeeded?: boolean, responses?: TxnResult[]},
 *   "lease/leases": {leases?: {ID: string}[]},
 *   "lease/revoke": object,
 *   "lease/timetolive": Lease,
 *   "cluster/member/list": {members?: ListedMember[]},
 *   "maintenance/status": Status,
 *   "maintenance/alarm": {alarms?: {memberID?: string, alarm: string}[]},
 *   "auth/status": {enabled?: boolean},
 *   "auth/authenticate": {token: string},
 *   "auth/user/list": {users?: string[]},
 *   "auth/user/get": {roles?: string[]},
 *   "auth/role/list": {roles?: string[]},
 *   "auth/role/get": {perm?: Permission[]},
 *   "rusd/diagnosis/examine": {facts?: string},
 *   "rusd/insight/doctor": Report,
 *   "rusd/insight/metrics": Metrics,
 *   "rusd/session/end": {ended?: boolean},
 *   "rusd/usage/sizes": Sizes,
 *   "rusd/usage/activity": {header?: Header, window_seconds?: number, children?: Rates[], hot_keys?: Rates[]},
 *   "rusd/usage/clients": {header?: Header, clients?: Client[]},
 *   "rusd/history/quota/list": {quotas?: HistoryStatus[]},
 *   "rusd/policy/quota/list": {header?: Header, quotas?: QuotaStatus[]},
 *   "rusd/policy/limit/list": {header?: Header, limits?: LimitStatus[]},
 * } & Record<`auth/${"user" | "role"}/${"add" | "delete" | "grant" | "revoke"}`, object>} Replies
 */

export {};
