//! Methods of the enums that hold a fenced or an approximate value.

/// Defines methods that call the method of the same name on the value in either variant.
macro_rules! forward {
    ($to:ident: $(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        #[doc = concat!("See [`", stringify!($to), "::", stringify!($name), "`].")]
        #[must_use]
        pub fn $name(&self, $($argument: $type),*) -> $output {
            match self {
                Self::Fenced(inner) => inner.$name($($argument),*),
                Self::Approximate(inner) => inner.$name($($argument),*),
            }
        }
    )*};
    ($to:ident: $(async fn $name:ident($($argument:ident: $type:ty),*) $(-> $output:ty)?;)*) => {$(
        #[doc = concat!("See [`", stringify!($to), "::", stringify!($name), "`], also for errors and cancel safety.")]
        pub async fn $name(&self, $($argument: $type),*) $(-> $output)? {
            match self {
                Self::Fenced(inner) => inner.$name($($argument),*).await,
                Self::Approximate(inner) => inner.$name($($argument),*).await,
            }
        }
    )*};
}

pub(super) use forward;
