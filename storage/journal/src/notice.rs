//! Messages for a server's operator.

/// Reports a message in both ways: as an event of `tracing` with this level, and to the `notice` function of the server's settings.
/// A program listens to one of them.
#[macro_export]
macro_rules! notice {
    ($level:ident, $notice:expr, $($format:tt)+) => {{
        let message = format!($($format)+);
        tracing::event!(tracing::Level::$level, "{message}");
        ($notice)(message)
    }};
}
