//! Recognises a services file that is valid TOML, but has lost its end.

use common::ring::Router as _;

use super::catalog::Catalog;
use super::error::Error;
use super::spec::Spec;

/// Checks that the file does not simply stop before its services, or before the nodes of a service that has some.
/// An explicit empty list says that there are none.
///
/// # Errors
/// Where the file stops.
pub(crate) fn check_is_whole(spec: &Spec, in_force: Option<&Catalog>) -> Result<(), Error> {
    if spec.omits_services {
        return Err(Error::NoServices);
    }

    let Some(last) = spec.services.last().filter(|last| last.omits_nodes) else { return Ok(()) };
    let current = in_force.and_then(|catalog| catalog.service(&last.name));
    if current.is_some_and(|service| !service.rings.is_empty()) {
        return Err(Error::EndsBeforeNodes(last.name.clone()));
    }
    Ok(())
}
