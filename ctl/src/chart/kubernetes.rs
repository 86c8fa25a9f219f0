//! The few calls of the Kubernetes API that the hooks make, with the pod's service account.

use crate::Result;
use crate::cli::Settings;
use crate::client::{Client, Url};
use crate::tls::Purpose;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::time::Duration;

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(15);
/// A call is repeated while the API server is unavailable, or does not know a new role yet.
const ATTEMPTS: usize = 20;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Kubernetes omits a count of zero.
pub(super) fn number(value: &Value) -> usize {
    value
        .as_u64()
        .and_then(|it| it.try_into().ok())
        .unwrap_or(0)
}

pub(super) struct Kubernetes {
    pub(super) client: Client,
    url: Url,
    namespace: String,
}

fn account(file: &str) -> Result<String> {
    let text = std::fs::read_to_string(format!("{ACCOUNT}/{file}"));
    text.map(|it| it.trim().to_owned()).map_err(|error| {
        format!("cannot read {ACCOUNT}/{file}: {error}: mount the pod's service account")
    })
}

impl Kubernetes {
    pub(super) fn of_this_pod() -> Result<Self> {
        let variable = |name| {
            std::env::var(name).map_err(|_| format!("{name} is not set: run this command in a pod"))
        };
        let (host, port) = (
            variable("KUBERNETES_SERVICE_HOST")?,
            variable("KUBERNETES_SERVICE_PORT")?,
        );
        let settings = Settings {
            endpoints: Vec::new(),
            cacert: Some(format!("{ACCOUNT}/ca.crt")),
            identity: None,
            user: None,
            skip_verify: false,
            dial_timeout: TIMEOUT,
            command_timeout: TIMEOUT,
            json: false,
        };
        Ok(Self {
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
        format!("/apis/batch/v1/namespaces/{}/jobs/{name}", self.namespace)
    }

    /// None if the status is one of `expected`. Each call of this module is safe to repeat.
    async fn call(
        &self,
        method: Method,
        path: &str,
        body: &str,
        expected: &[StatusCode],
    ) -> Result<Option<Value>> {
        let mut failure = String::new();
        for _ in 0..ATTEMPTS {
            let kind = if method == Method::PATCH {
                "application/merge-patch+json"
            } else {
                "application/json"
            };
            // The kubelet renews the token during a long rollout.
            let request = http::Request::builder()
                .method(&method)
                .uri(path)
                .header(HOST, self.url.authority())
                .header(CONTENT_TYPE, kind)
                .header(AUTHORIZATION, format!("Bearer {}", account("token")?));
            match self
                .client
                .http(&self.url, Purpose::Http, request, body)
                .await
            {
                Ok(response) if expected.contains(&response.status()) => return Ok(None),
                Ok(response) => {
                    let (status, value) = (
                        response.status(),
                        serde_json::from_str::<Value>(response.body()),
                    );
                    let reason = match value {
                        Ok(value) if status.is_success() => return Ok(Some(value)),
                        Ok(value) => value["message"].as_str().unwrap_or_default().to_owned(),
                        Err(error) => format!("the response is not JSON: {error}"),
                    };
                    failure = format!("{status}: {reason}");
                }
                Err(error) => failure = error,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Err(format!(
            "{method} {}{path} has failed: {failure}. Check that the hook's Role exists, and that no network policy \
             keeps the hook from the API server",
            self.url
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

    /// The object remains until its pods are gone.
    pub(super) async fn delete_with_pods(&self, path: &str) -> Result<()> {
        let body = json!({"propagationPolicy": "Foreground"}).to_string();
        self.call(Method::DELETE, path, &body, &[StatusCode::NOT_FOUND])
            .await
            .map(drop)
    }

    /// Does nothing if the object is gone, or another one has its name by now.
    pub(super) async fn delete(&self, path: &str, uid: &str) -> Result<()> {
        let body = json!({"preconditions": {"uid": uid}}).to_string();
        let gone = [StatusCode::NOT_FOUND, StatusCode::CONFLICT];
        self.call(Method::DELETE, path, &body, &gone)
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
