//! One way to run a scenario.

use super::{expectation::Expected, lock::Lock};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) lock: Lock,
    /// `None` in a scenario that has only one way.
    pub(crate) variant: Option<&'static str>,
    /// Whether accesses present their token.
    pub(crate) has_fence: bool,
    pub(crate) expected: Expected,
}

impl Case {
    /// Without a fence.
    pub(crate) fn new(lock: impl Into<Lock>, expected: Expected) -> Self {
        Self { lock: lock.into(), variant: None, has_fence: false, expected }
    }

    pub(crate) fn variant(self, name: &'static str) -> Self {
        Self { variant: Some(name), ..self }
    }

    /// With a fence, if the lock has tokens.
    pub(crate) fn fenced(self) -> Self {
        let fenced = Self { has_fence: true, expected: self.expected.behind_fence(), ..self };
        if self.lock.is_fenced() { fenced } else { self }
    }

    /// Without a fence, and then with one if the lock has tokens.
    pub(crate) fn both_ways(self) -> impl Iterator<Item = Self> {
        [self].into_iter().chain(self.lock.is_fenced().then(|| self.fenced()))
    }

    pub(crate) fn is(&self, variant: &str) -> bool {
        self.variant == Some(variant)
    }

    /// The options that select this case alone.
    pub(crate) fn options(&self) -> String {
        let variant = self.variant.map(|name| format!(" --variant {name}")).unwrap_or_default();
        format!("--lock {}{variant}{}", self.lock, self.by_fence(" --fence", " --no-fence"))
    }

    pub(crate) fn title(&self, scenario: &str) -> String {
        let variant = self.variant.map(|name| format!(" ({name})")).unwrap_or_default();
        let fence = self.by_fence(", with a fence", ", without a fence");
        format!("{scenario}{variant} on {}{fence}", self.lock)
    }

    /// Nothing for a lock that has no choice.
    fn by_fence(&self, with: &'static str, without: &'static str) -> &'static str {
        match (self.lock.is_fenced(), self.has_fence) {
            (false, _) => "",
            (true, true) => with,
            (true, false) => without,
        }
    }
}
