use super::*;

/// A row of the closing part, for record 7.
pub(crate) fn row(
    kind: RowOperation,
    sequence: Option<u64>,
    nanos: (u64, Option<u64>),
) -> HistoryRow {
    let mut row = HistoryRow {
        part: Section::Closing,
        record: 7,
        kind,
        status: Status::Unknown,
        writer: sequence.map(|_| 3),
        sequence,
        worker: 1,
        batch: 12,
        position: 5,
        queued_nanos: nanos.0,
        answered_nanos: None,
        member: None,
    };
    nanos.1.into_iter().for_each(|nanos| row.answer(nanos));
    row
}

#[test]
fn results_round_trip() {
    let rows = vec![
        row(RowOperation::Get, Some(1), (10, Some(20))),
        row(RowOperation::Get, None, (10, Some(20))),
        row(RowOperation::Put, Some(2), (10, None)),
    ];
    let text = to_csv(&rows);
    assert!(
        text.contains("\nclosing,7,put,unknown,3,2,1,12,5,10,,\n"),
        "{text}"
    );
    assert_eq!(from_csv(&text), Ok(rows));
    assert_eq!(from_csv(""), Ok(Vec::new()));
    assert!(from_csv(&text[..text.len() - 1]).is_err());
    assert!(from_csv("part,record\nwindow,x\n").is_err());
}

#[test]
fn a_file_without_the_column_member_is_read() {
    let text = "part,record,kind,status,writer,sequence,worker,batch,position,queued_nanos,answered_nanos\n\
                closing,7,put,unknown,3,2,1,12,5,10,\n";
    let expected = row(RowOperation::Put, Some(2), (10, None));
    assert_eq!(from_csv(text), Ok(vec![expected]));
}
