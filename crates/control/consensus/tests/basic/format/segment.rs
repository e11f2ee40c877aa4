//! A single segment that ends with a torn write or is damaged.

use consensus::{
    HardState,
    format::{Damage, HEADER_BYTES, SECTOR_BYTES, segment_name, segment_number},
};

use crate::format::{MEMBER, entries_after, entry, recover_one, small};

#[test]
fn recovers_what_was_written() {
    let log = small();
    let recovery = recover_one(&log.bytes).expect("an undamaged log");
    assert_eq!(recovery.recovered.id, MEMBER);
    assert_eq!(recovery.recovered.hard_state, HardState { term: 2, vote: MEMBER, commit: 4 });
    let expected = [entry(2, 2, 100), entry(3, 2, 300), entry(4, 2, 300), entry(5, 2, 10)];
    assert_eq!(recovery.recovered.entries, expected);
    assert_eq!(recovery.torn, None);
    assert_eq!((recovery.end_offset as usize, recovery.next_group), (log.end(), 4));
}

#[test]
fn segment_cut_at_any_byte_keeps_all_complete_groups_and_reports_the_torn_write() {
    let log = small();
    for cut in 0..=log.end() {
        let mut bytes = log.bytes.clone();
        bytes[cut..].fill(0);
        // A cut can leave the contents unchanged where they are zero anyway, so compare the bytes.
        let whole = log.ends.iter().filter(|&&end| bytes[..end] == log.bytes[..end]).count();
        match recover_one(&bytes) {
            Ok(recovery) => {
                assert!(whole >= 1, "the header was cut at {cut} without an error");
                assert_eq!(recovery.recovered.entries.len(), entries_after(whole - 1), "cut at {cut}");
                let written = bytes[log.ends[whole - 1]..].iter().any(|&byte| byte != 0);
                assert_eq!(recovery.torn.is_some(), written, "cut at {cut}");
            }
            Err(error) => assert!(whole == 0, "cut at {cut}: {error}"),
        }
    }
}

#[test]
fn any_missing_sectors_of_the_last_group_are_a_torn_write() {
    let mut log = small();
    log.group(|group| group.entry(&entry(6, 2, 1_400)));
    let (start, end) = (log.ends[3], log.end());
    let sectors = (end - start) / SECTOR_BYTES;
    assert_eq!(sectors, 3);
    for missing in 1..1_u32 << sectors {
        let mut bytes = log.bytes.clone();
        for sector in (0..sectors).filter(|sector| missing & (1 << sector) != 0) {
            let at = start + sector * SECTOR_BYTES;
            bytes[at..at + SECTOR_BYTES].fill(0);
        }
        let recovery = recover_one(&bytes).expect("a torn write is not damage");
        assert_eq!(recovery.recovered.entries.len(), 4);
        assert_eq!(recovery.end_offset as usize, start);
        let torn = recovery.torn.map_or(0, |torn| torn.bytes as usize);
        assert_eq!(torn > 0, missing + 1 != 1 << sectors, "sectors missing: {missing:b}");
    }
}

#[test]
fn flipped_bit_is_an_error_in_written_sectors_and_a_torn_write_after_them() {
    let log = small();
    for bit in 0..log.bytes.len() * 8 {
        let mut bytes = log.bytes.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        match recover_one(&bytes) {
            Err(error) => assert_eq!(error.file, segment_name(1)),
            Ok(recovery) => {
                assert!(bit / 8 >= log.end(), "flipped bit {bit} of acknowledged data was not detected");
                assert_eq!(recovery.recovered.entries.len(), 4);
                assert!(recovery.torn.is_some(), "discarded sectors are reported");
            }
        }
    }
}

#[test]
fn missing_group_before_a_later_one_is_an_error() {
    let log = small();
    for lost in 0..2 {
        let mut bytes = log.bytes.clone();
        bytes[log.ends[lost]..log.ends[lost + 1]].fill(0);
        let error = recover_one(&bytes).expect_err("a lost group");
        let (missing, found) = (lost as u64 + 1, lost as u64 + 2);
        assert_eq!(error.damage, Damage::LostGroup { missing, found });
        assert_eq!(error.offset as usize, log.ends[lost]);
    }
}

#[test]
fn sector_at_the_wrong_position_is_an_error() {
    let log = small();
    let mut bytes = log.bytes.clone();
    bytes.copy_within(HEADER_BYTES..HEADER_BYTES + SECTOR_BYTES, log.end());
    assert_eq!(recover_one(&bytes).expect_err("a copied sector").damage, Damage::Checksum);
}

#[test]
fn segment_with_the_wrong_length_is_an_error() {
    let log = small();
    for length in [0, 100, HEADER_BYTES, log.ends[1], log.end(), log.bytes.len() - 1] {
        assert!(recover_one(&log.bytes[..length]).is_err(), "cut to {length} bytes");
    }
    let longer = [&log.bytes[..], &[0; SECTOR_BYTES]].concat();
    assert!(recover_one(&longer).is_err());
}

#[test]
fn segment_names_are_parsed_strictly() {
    assert_eq!(segment_name(0x1f), "000000000000001f.wal");
    assert_eq!(segment_number("000000000000001f.wal"), Some(0x1f));
    for other in
        ["1f.wal", "000000000000001F.wal", "+00000000000001f.wal", "000000000000001f.wal.tmp", "lock"]
    {
        assert_eq!(segment_number(other), None, "{other}");
    }
}

#[test]
fn damage_is_reported_with_file_offset_and_repair() {
    let mut log = small();
    log.bytes[700] ^= 1;
    let error = recover_one(&log.bytes).expect_err("a flipped bit");
    assert_eq!(
        error.to_string(),
        "0000000000000001.wal is damaged at byte 512: the checksum of a sector that was written whole is wrong. \
         Nothing was changed. Repair: in a cluster, stop this server, move its data directory away and let it join \
         again from its peers; a single server has to be restored from a backup"
    );
}
