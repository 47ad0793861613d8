//! Macros for an enum that forwards the calls of an async trait to the backend of each variant.

/// Evaluates the same expression for every variant of an enum.
#[macro_export]
macro_rules! whichever {
    ($any:ident [$($(#[$when:meta])? $variant:ident)*] $this:ident, $backend:ident => $call:expr) => {
        match $this {
            $($(#[$when])? $any::$variant($backend) => $call,)*
        }
    };
}

/// Implements trait methods by forwarding them to the backend of each variant.
#[macro_export]
macro_rules! pass_on {
    ($any:ident: $variants:tt; $(
        fn $name:ident(&self $(, $argument:ident: $kind:ty)*) -> $result:ty;
    )*) => {
        $(
            async fn $name(&self $(, $argument: $kind)*) -> $result {
                $crate::whichever!($any $variants self, backend => backend.$name($($argument),*).await)
            }
        )*
    };
}
