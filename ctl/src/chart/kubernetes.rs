//! The few calls of the Kubernetes API that the hooks make, with the pod's service account.

use crate::Result;
use crate::cli::Settings;
use crate::client::{Client, Url};
use crate::tls::Purpose;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Kubernetes omits a count of zero.
pub(super) fn number(value: &Value) -> usize {
    value
        .as_u64()
        .and_then(|it| it.try_into().ok())
        .unwrap_or(0)
}

pub(super) fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(super) fn has_condition(object: &Value, kind: &str) -> bool {
    elements(&object["status"]["conditions"]).any(|it| it["type"] == kind && it["status"] == "True")
}

#[derive(Clone, Copy)]
pub(super) enum Removal {
    Delete,
    /// Subject to the disruption budget.
    Evict,
}

/// Of one request.
pub(super) struct Failure {
    status: Option<StatusCode>,
    pub(super) reason: String,
}

impl Failure {
    pub(super) fn is_from_budget(&self) -> bool {
        self.status == Some(StatusCode::TOO_MANY_REQUESTS)
    }
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self {
            status: None,
            reason,
        }
    }
}

pub(super) struct Kubernetes {
    pub(super) client: Client,
    url: Url,
    namespace: String,
    /// How long a call is repeated while the API server is unavailable, or does not know a new role yet.
    retry_for: Duration,
}

fn account(file: &str) -> Result<String> {
    let text = rusd_command_line::FileKind::Key.read_text(format!("{ACCOUNT}/{file}"));
    text.map(|it| it.trim().to_owned()).map_err(|error| {
        format!("cannot read {ACCOUNT}/{file}: {error}: mount the pod's service account")
    })
}

impl Kubernetes {
    pub(super) fn of_this_pod(retry_for: Duration) -> Result<Self> {
        let variable = |name| {
            std::env::var(name).map_err(|_| format!("{name} is not set: run this command in a pod"))
        };
        let (host, port) = (
            variable("KUBERNETES_SERVICE_HOST")?,
            variable("KUBERNETES_SERVICE_PORT")?,
        );
        let settings = Settings {
            cacert: Some(format!("{ACCOUNT}/ca.crt")),
            dial_timeout: TIMEOUT,
            command_timeout: TIMEOUT,
            ..Settings::default()
        };
        Ok(Self {
            retry_for: retry_for.max(TIMEOUT),
            namespace: account("namespace")?,
            client: Client::new(&settings)?,
            url: address(&host, &port, true)?,
        })
    }

    /// The path of an object of the core group. Without a name, that of the collection.
    pub(super) fn core(&self, resource: &str, name: &str) -> String {
        let path = format!("/api/v1/namespaces/{}/{resource}/{name}", self.namespace);
        path.trim_end_matches('/').to_owned()
    }

    pub(super) fn stateful_set(&self, name: &str) -> String {
        format!(
            "/apis/apps/v1/namespaces/{}/statefulsets/{name}",
            self.namespace
        )
    }

    pub(super) fn job(&self, name: &str) -> String {
        let path = format!("/apis/batch/v1/namespaces/{}/jobs/{name}", self.namespace);
        path.trim_end_matches('/').to_owned()
    }

    pub(super) fn network_policy(&self, name: &str) -> String {
        format!(
            "/apis/networking.k8s.io/v1/namespaces/{}/networkpolicies/{name}",
            self.namespace
        )
    }

    /// None if the status is one of `expected`.
    async fn attempt(
        &self,
        method: &Method,
        path: &str,
        body: &str,
        expected: &[StatusCode],
    ) -> std::result::Result<Option<Value>, Failure> {
        let kind = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        // The kubelet renews the token during a long rollout.
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.url.authority())
            .header(CONTENT_TYPE, kind)
            .header(AUTHORIZATION, format!("Bearer {}", account("token")?));
        let response = self
            .client
            .http(&self.url, Purpose::Http, request, body)
            .await?;
        let status = response.status();
        let reason = match serde_json::from_str::<Value>(response.body()) {
            Ok(_) if expected.contains(&status) => return Ok(None),
            Ok(value) if status.is_success() => return Ok(Some(value)),
            Ok(value) => format!("{status}: {}", string(&value["message"])),
            Err(error) => format!("{status}: the response is not JSON: {error}"),
        };
        Err(Failure {
            status: Some(status),
            reason,
        })
    }

    /// For requests that are safe to repeat at any later time.
    async fn call(
        &self,
        method: Method,
        path: &str,
        body: &str,
        expected: &[StatusCode],
    ) -> Result<Option<Value>> {
        let (began, mut shown) = (Instant::now(), String::new());
        while began.elapsed() < self.retry_for {
            let failure = match self.attempt(&method, path, body, expected).await {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            let text = format!("{method} {}{path} has failed: {}", self.url, failure.reason);
            if failure.status == Some(StatusCode::UNPROCESSABLE_ENTITY) {
                return Err(text);
            }
            if text != shown {
                eprintln!("{text}. Retrying.");
                shown = text;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Err(format!(
            "{shown}. Check that the hook's Role exists, and that no network policy keeps the hook from the API server"
        ))
    }

    pub(super) async fn get(&self, path: &str) -> Result<Option<Value>> {
        self.call(Method::GET, path, "", &[StatusCode::NOT_FOUND])
            .await
    }

    /// Does nothing if the object exists.
    pub(super) async fn create(&self, collection: &str, object: &Value) -> Result<()> {
        let body = object.to_string();
        self.call(Method::POST, collection, &body, &[StatusCode::CONFLICT])
            .await
            .map(drop)
    }

    pub(super) async fn patch(&self, path: &str, patch: &Value) -> Result<()> {
        self.call(Method::PATCH, path, &patch.to_string(), &[])
            .await
            .map(drop)
    }

    /// With the policy `Foreground`, the object remains until its pods are gone.
    pub(super) async fn delete(&self, path: &str, policy: &str) -> Result<()> {
        let body = json!({"propagationPolicy": policy}).to_string();
        self.call(Method::DELETE, path, &body, &[StatusCode::NOT_FOUND])
            .await
            .map(drop)
    }

    /// Sends one request. Does nothing if the pod is gone, or another one has its name by now.
    pub(super) async fn remove_pod(
        &self,
        name: &str,
        uid: &str,
        how: Removal,
    ) -> std::result::Result<(), Failure> {
        let (path, options) = (
            self.core("pods", name),
            json!({"preconditions": {"uid": uid}}),
        );
        let (method, path, body) = match how {
            Removal::Delete => (Method::DELETE, path, options),
            Removal::Evict => {
                let eviction = json!({
                    "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": options,
                });
                (Method::POST, path + "/eviction", eviction)
            }
        };
        let gone = [StatusCode::NOT_FOUND, StatusCode::CONFLICT];
        self.attempt(&method, &path, &body.to_string(), &gone)
            .await
            .map(drop)
    }
}

/// Kubernetes writes IPv6 addresses without brackets.
pub(super) fn address(host: &str, port: &str, tls: bool) -> Result<Url> {
    match host.contains(':') {
        true => Url::parse(&format!("[{host}]:{port}"), tls),
        false => Url::parse(&format!("{host}:{port}"), tls),
    }
}
