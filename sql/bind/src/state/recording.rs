//! [`Recording`]: what the binder notes about one text in order to store or print it.

use crate::definitions::view_layout::ViewLayout;
use crate::definitions::view_text::ViewEdits;

/// It refers to the positions and nodes of its text, so it is set aside while another text is bound.
#[derive(Default)]
pub(crate) enum Recording {
    #[default]
    Off,
    /// The edits that turn a written definition into the text that the catalog stores.
    Edits(Box<ViewEdits>),
    /// The parts from which the query of a view is printed.
    Layout(Box<ViewLayout>),
}

impl Recording {
    pub(crate) fn has_edits(&self) -> bool {
        matches!(self, Self::Edits(_))
    }

    pub(crate) fn edits(&mut self) -> Option<&mut ViewEdits> {
        match self {
            Self::Edits(edits) => Some(edits),
            _ => None,
        }
    }

    pub(crate) fn layout(&mut self) -> Option<&mut ViewLayout> {
        match self {
            Self::Layout(layout) => Some(layout),
            _ => None,
        }
    }

    /// Ends a recording of edits.
    pub(crate) fn take_edits(&mut self) -> Option<Box<ViewEdits>> {
        match std::mem::take(self) {
            Self::Edits(edits) => Some(edits),
            other => {
                *self = other;
                None
            }
        }
    }

    /// Ends a recording of a layout.
    pub(crate) fn take_layout(&mut self) -> Option<Box<ViewLayout>> {
        match std::mem::take(self) {
            Self::Layout(layout) => Some(layout),
            other => {
                *self = other;
                None
            }
        }
    }
}
