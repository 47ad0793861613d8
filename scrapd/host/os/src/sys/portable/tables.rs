//! Parses tables of the FreeBSD kernel, on machines with 64 bits. Each function returns `None` for a damaged table.

/// Size of `struct rt_msghdr` of `net/route.h`.
pub(in crate::sys) const ROUTE_HEADER: usize = 152;
/// Flags of routes that carry no traffic: `RTF_REJECT` and `RTF_BLACKHOLE`.
const DISCARDS: u32 = 0x8 | 0x1000;
/// `RTAX_NETMASK`, the position of the mask among the addresses of a route.
const NETMASK: u32 = 2;

/// Returns the routes in a result of the sysctl `NET_RT_DUMP` for IPv4: the index of the interface, and whether it is a
/// default route.
pub(in crate::sys) fn routes(mut dump: &[u8]) -> Option<Vec<(u16, bool)>> {
    let mut routes = Vec::new();
    while !dump.is_empty() {
        let (message, rest) = dump.split_at_checked(u16::from_ne_bytes(field(dump, 0)?).into())?;
        let addresses = message.get(ROUTE_HEADER..)?;
        let (index, flags, present) = (field(message, 4)?, field(message, 8)?, field(message, 12)?);
        if u32::from_ne_bytes(flags) & DISCARDS == 0 {
            routes.push((u16::from_ne_bytes(index), has_empty_mask(addresses, present)?));
        }
        dump = rest;
    }
    Some(routes)
}

/// Returns whether the mask of a route is 0.0.0.0. `present` has a bit for each address that the route has. A route to
/// one host has no mask.
fn has_empty_mask(mut addresses: &[u8], present: [u8; 4]) -> Option<bool> {
    let has = |position: &u32| u32::from_ne_bytes(present) & (1 << position) != 0;
    if !has(&NETMASK) {
        return Some(false);
    }
    for _ in (0..NETMASK).filter(has) {
        // An address begins with its length, and is padded to the size of a `long`.
        let length = usize::from(*addresses.first()?).max(1).next_multiple_of(8);
        addresses = addresses.get(length..)?;
    }
    // The length can exclude zeros at the end. The four bytes of the mask follow the length, the family and the port.
    let mask = addresses.get(..usize::from(*addresses.first()?))?;
    Some(mask.iter().skip(4).take(4).all(|byte| *byte == 0))
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(index: u16, flags: u32, addresses: &[&[u8]]) -> Vec<u8> {
        let mut message = vec![0; ROUTE_HEADER];
        message[4..6].copy_from_slice(&index.to_ne_bytes());
        message[8..12].copy_from_slice(&flags.to_ne_bytes());
        message[12..16].copy_from_slice(&((1_u32 << addresses.len()) - 1).to_ne_bytes());
        for address in addresses {
            message.extend(*address);
            message.resize(message.len().next_multiple_of(8), 0);
        }
        let length = u16::try_from(message.len()).unwrap();
        message[..2].copy_from_slice(&length.to_ne_bytes());
        message
    }

    #[test]
    fn default_route_has_an_empty_mask() {
        let v4 = |address: [u8; 4]| [&[16, 2, 0, 0][..], &address, &[0; 8]].concat();
        let (any, gateway) = (v4([0; 4]), v4([10, 0, 0, 1]));
        let link = [&[54, 18][..], &[0; 52]].concat();
        let dump = [
            route(1, 0x803, &[&any, &gateway, &any]),
            route(2, 0x803, &[&any, &link, &[0]]),
            route(3, 0x803, &[&any, &gateway, &[5, 2, 0, 0, 128]]),
            route(4, 0x1, &[&v4([10, 0, 0, 0]), &link, &v4([255, 255, 255, 0])]),
            route(5, 0x5, &[&gateway, &link]),
            route(6, 0x1803, &[&any, &gateway, &any]),
        ]
        .concat();
        let expected = vec![(1, true), (2, true), (3, false), (4, false), (5, false)];
        assert_eq!(routes(&dump), Some(expected));
        assert_eq!(routes(&dump[..dump.len() - 1]), None);
        assert_eq!(routes(&[0; ROUTE_HEADER]), None);
    }
}
