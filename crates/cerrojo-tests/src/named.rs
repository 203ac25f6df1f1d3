//! Tests that are called what their functions are called.

/// Applies `make` to each function and its name.
#[macro_export]
macro_rules! named {
    (|$text:ident, $proof:ident| $make:expr; $($module:ident :: $name:ident,)*) => {
        vec![$({
            let ($text, $proof) = (stringify!($name), $module::$name);
            $make
        }),*]
    };
}
