//! Clean-up that also runs when a future is cancelled or its runtime ends.

/// Calls a function when dropped. For a task, create it before the spawn: the task may never be polled.
#[must_use = "the function is called at once"]
pub(crate) struct OnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> OnDrop<F> {
    pub(crate) fn new(clean_up: F) -> Self {
        Self(Some(clean_up))
    }

    /// Calls the function now if `is_needed`, otherwise never.
    pub(crate) fn run_if(mut self, is_needed: bool) {
        self.0.take_if(|_| !is_needed);
    }
}

impl<F: FnOnce()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        if let Some(clean_up) = self.0.take() {
            clean_up();
        }
    }
}
