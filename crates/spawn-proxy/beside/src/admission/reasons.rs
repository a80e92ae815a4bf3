//! The verdicts in words, for the log and for `status`.

use std::fmt;

use super::{Lack, Mystery, Obstacle};

impl fmt::Display for Lack {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Empty => "Its directory is empty",
            Self::Crashed => "Its service has crashed",
            Self::LeftBehind => "It lacks writes that it will not be sent",
            Self::Restored => "Its directory has earlier data, or that of another node",
            Self::Changed => "Its files were changed without its service",
        })
    }
}

impl fmt::Display for Mystery {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Unrecorded => "Its directory has data that the proxy does not know",
            Self::OtherLog => "Its data is from another log of writes",
            Self::Ahead(_) => "It has had writes that the log lacks, as after a restore of the log",
            Self::OfAnotherNode => "Its directory has the only current data of a node at another address",
        })
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::SourceIsComing => "no source is free yet, or not all wrappers have responded",
            Self::NoGoodNode => "no node that responds is known to have every acknowledged write",
            Self::NoFitSource => "the nodes that serve have no wrapper, or are unchecked",
            Self::OtherVersion => "the nodes that serve have another --service-version",
            Self::ResistsStop => "a service had to be killed at its last stop, so raise --stop-timeout",
            Self::Maintenance => "it is in maintenance",
        })
    }
}
