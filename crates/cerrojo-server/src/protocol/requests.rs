//! The fields of requests.

use serde::Deserialize;

use super::values::Length;

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct AcquireRequest {
    pub(crate) name: String,
    /// `exclusive`, `shared` for a reader, or permits: `2/4` takes two of four. Default: `exclusive`.
    pub(crate) share: Option<String>,
    /// The length of the lease, from 10 ms to 24 h. Default: 30 s.
    pub(crate) ttl: Option<Length>,
    /// How long to wait for a held lock. 0 makes one attempt. Default: no limit.
    pub(crate) wait: Option<Length>,
    /// A new random id of yours, which makes a retry find the same grant. The server then never releases the lease by itself.
    pub(crate) owner: Option<String>,
    /// Answer with 202 after this time in the queue, and in any case within 3 s. It needs `owner`. Default: no limit.
    pub(crate) answer_within: Option<Length>,
    /// The `resume` of the last 202, if you have sent no other request for this owner since. It saves calls to the store.
    pub(crate) resume: Option<String>,
    /// Shown to other clients. Default: the client's address.
    pub(crate) host: Option<String>,
    /// Shown to other clients.
    #[cfg_attr(test, schema(value_type = Option<u64>, maximum = 4_294_967_295_u32))]
    pub(crate) pid: Option<serde_json::Number>,
    /// Shown to other clients.
    pub(crate) label: Option<String>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct RenewRequest {
    pub(crate) name: String,
    /// The owner id of the grant.
    pub(crate) owner: String,
    /// The lease ends this long from now, or later if it was promised so before. Default: 30 s.
    pub(crate) ttl: Option<Length>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct OwnerRequest {
    pub(crate) name: String,
    /// The owner id of the grant or of the waiting request.
    pub(crate) owner: String,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct ReleaseRequest {
    pub(crate) name: String,
    /// The owner id of the grant or of the waiting request.
    pub(crate) owner: String,
    /// Release only if the lease still has this `version`. Default: in any case.
    pub(crate) version: Option<String>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct BreakRequest {
    pub(crate) name: String,
    /// Free the lock at once, though the holder may still be working. Default: false.
    pub(crate) now: Option<bool>,
    /// Break only the holder with this `owner`, of eight digits or whole. Default: all holders.
    pub(crate) holder: Option<String>,
    /// Break only these holders, one after the other. Not together with `holder`.
    pub(crate) holders: Option<Vec<String>>,
    /// Break no holder, but remove the waiter with this `id` from the queue. Not together with the other optional fields.
    #[serde(default, deserialize_with = "not_null")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) waiter: Option<String>,
}

/// A script that has found no waiter sends `null`. That must not break the holders.
fn not_null<'de, D: serde::Deserializer<'de>>(field: D) -> Result<Option<String>, D::Error> {
    String::deserialize(field).map(Some)
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct ActivityRequest {
    pub(crate) name: String,
    /// The owner id of the grant.
    pub(crate) owner: String,
    /// The job has ended, and the lock is kept until this time, in milliseconds since 1970.
    #[cfg_attr(test, schema(value_type = Option<u64>, maximum = 9_007_199_254_740_991_u64))]
    pub(crate) kept_until_ms: Option<serde_json::Number>,
    /// The holder needs this name too, and waits for it. Not together with `kept_until_ms`.
    pub(crate) awaits: Option<String>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct NoFields {}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub(crate) struct NameQuery {
    pub(crate) name: String,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    /// Only the names that start with this.
    pub(crate) prefix: Option<String>,
    /// Only the names after this one: the `next` of the last answer.
    pub(crate) after: Option<String>,
    /// At most so many names. Default: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub(crate) limit: Option<u16>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub(crate) struct EventsQuery {
    /// Only this lock. Not together with `prefix`.
    pub(crate) name: Option<String>,
    /// Only the names that start with this.
    pub(crate) prefix: Option<String>,
}
