//! What each error of the driver means for a request.

use mysql_async::{DriverError, Error, IoError};

use crate::net::{
    mysql::{NO_RIGHT, NO_TABLE, code_of, is_busy},
    request::{Cause, RequestError, chain},
};

pub(super) const DUPLICATE: u16 = 1062;
pub(super) const NO_DATABASE: u16 = 1049;
const NO_RIGHT_TO_DATABASE: u16 = 1044;
/// A server without InnoDB, or without Galera, does not know their settings.
pub(super) const NO_VARIABLE: u16 = 1193;
const NO_COLUMN: u16 = 1054;
/// A read-only server, or a node of a cluster that has no quorum.
const NOT_SERVING: [u16; 4] = [1290, 1792, 1836, 1047];
/// Refusals of a login that will not pass: a wrong password or host, a locked account, an expired password, no TLS.
const LOGIN_REFUSED: [u16; 10] = [1045, 1698, 1130, 1251, 1524, 3118, 4151, 1820, 1862, 3159];

/// The error of a request that may have been sent.
pub(super) fn of_request(error: &Error) -> RequestError {
    let (cause, advice) = match code_of(error) {
        None => (Cause::NoAnswer, ""),
        Some(_) if is_busy(error) => (Cause::Conflict, ""),
        Some(DUPLICATE) => return RequestError::conflict(),
        Some(code) if NOT_SERVING.contains(&code) => (Cause::Unreachable, ""),
        Some(NO_RIGHT | NO_RIGHT_TO_DATABASE) => (
            Cause::Invalid,
            ": check the URL's database and table, and let an administrator run `cerrojo store init --grant USER@HOST`",
        ),
        Some(NO_DATABASE) => (Cause::Invalid, ": check the URL, or create the database"),
        Some(NO_COLUMN) => {
            (Cause::Invalid, ": this table is not Cerrojo's; choose another with `table`")
        }
        Some(NO_TABLE) => (Cause::Corrupt, ": run `cerrojo store init`, and connect again"),
        Some(code) if LOGIN_REFUSED.contains(&code) => {
            (Cause::Invalid, ": check the account, its password, and whether it needs TLS")
        }
        // An error may come after the commit, as from a proxy that has lost its server.
        Some(_) => (Cause::Overloaded, ""),
    };
    RequestError::new(cause, format!("{}{advice}", said(error)))
}

/// The error of an attempt to connect.
pub(super) fn of_login(error: &Error) -> RequestError {
    let tls = chain(error).find_map(|cause| {
        cause.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref::<rustls::Error>()
    });
    let why = match (error, tls) {
        (_, Some(tls)) => format!("TLS has failed: {tls}; check `ssl-mode` and its files"),
        (Error::Io(IoError::Tls(tls)), _) => format!("TLS cannot be set up: {tls}"),
        (Error::Driver(DriverError::NoClientSslFlagFromServer), _) => {
            "the server has no TLS, which `ssl-mode` demands".to_owned()
        }
        (
            Error::Driver(
                DriverError::UnknownAuthPlugin { .. } | DriverError::CleartextPluginDisabled,
            ),
            _,
        ) => {
            return other_plugin();
        }
        _ => match of_request(error) {
            error if error.cause == Cause::Invalid => return error,
            error => {
                return RequestError::new(Cause::Unreachable, format!("cannot connect: {error}"));
            }
        },
    };
    RequestError::invalid(why)
}

pub(super) fn other_plugin() -> RequestError {
    RequestError::invalid(
        "the account's password plugin is not supported: use caching_sha2_password or mysql_native_password",
    )
}

/// The driver's own text has quotation marks and layers around the reason.
pub(super) fn said(error: &Error) -> String {
    match error {
        Error::Server(said) => format!("{} (error {})", said.message, said.code),
        _ => chain(error).last().map(ToString::to_string).unwrap_or_default(),
    }
}
