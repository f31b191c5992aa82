// Package dynamo is a [dedupe.Store] on a DynamoDB table.
//
//	store, err := dynamo.Open(ctx, "claimonce") // the SDK's usual environment
//	store, err := dynamo.New(client, "claimonce", dynamo.Config{})
//
// The command "claimonce table create", or [Setup], makes the table; [Store.Check] says what is wrong with one.
//
// # Calls
//
// A Swap is one PutItem with a condition: the revision is the expected one, or the item does not exist or has expired
// (attribute_not_exists(id) OR expires_at <= :t). A refused one brings the item with it
// (ReturnValuesOnConditionCheckFailure); where a server brings none, and has not brought any before, one consistent GetItem
// follows. A Load is one consistent GetItem.
//
// The SDK repeats failed calls, three tries in all by default (see [Config]). Of a put whose first try landed although its answer was
// lost, the repeat is refused by that first try: the store returns it as the conflict that it is, with the caller's own revision
// in it, by which the ledger recognises its success.
//
// # Group commit
//
// With [Config].GroupCommit the writes of concurrent callers share calls: one BatchExecuteStatement takes up to 25 records. A write that finds fewer
// than four others under way leaves at once, as without; beyond that writes wait for company, for two milliseconds at most, or longer while sixteen calls are
// under way. The contract, the units and the items are the same, but that a duplicate which lost in a batch costs a read unit beside its write unit: a refused INSERT does not
// bring the item. What a batch leaves open is decided by the plain put. [Config].ReadFirst is for messages that are mostly duplicates, with or without it.
//
// What is proved where: the suite of package storetest, linearizability included, passes on awstest and on ministack, and on awstest also with lost
// answers, throttled statements and refusals in part. On AWS nothing is proved until you run make verify-aws in your region: docs/aws-facts.md lists what is relied on, A141 to A151.
// moto's PartiQL is not sufficient, and dynalite has none.
//
// # Transactions
//
// [Store.SwapWith] writes a record together with writes of the application's own, to other tables, in one TransactWriteItems: for
// handlers whose effect is a write to DynamoDB. Its ClientRequestToken is made from the record's revision, so that every repeat
// of one write has the same; DynamoDB remembers it for ten minutes, and a repeat after that is refused by its own revision.
//
// Of a cancelled one the record's own entry is looked at first: only if its condition failed is it a conflict. That another write
// was refused is believed when the record, read consistently, still is as expected: an earlier try may have landed, and
// its effect be what refuses the repeat. The rest is told apart by code: see [CancelledError]. A write of a record that meets a
// transaction is tried again a few times, within a second.
//
// # Errors
//
// Only a condition of the record's own that failed is a conflict. Throttling, and a server that fails or does not answer, come back
// as they are once the SDK's tries are over: the ledger and package consumer back off. What only a person can mend wraps
// [dedupe.ErrSetup]: a missing table, or one with other keys. An item that can never be stored wraps [dedupe.ErrTooLarge].
//
// # Items
//
// One item for each operation, whose partition key is different for every operation: no tenant or handler is a hot partition.
// item.go lists the attributes. Times are milliseconds since 1970, but for expires_at: seconds, so that it can be the table's TTL
// attribute. TTL deletes hours or days late and only tidies up; the condition decides. An item that this package would not have
// written, for example with an expires_at in milliseconds, is an error that names the attribute (an [*ItemError]) for whoever
// claims its key or reads it, until somebody mends it. An item of a newer schema is left alone, even after it has expired.
//
// Duplicates are billed by the size of the item that refuses them, so that one stays small: a result is inside only while the whole
// item is within 1,024 bytes by DynamoDB's size rules. Of a larger one headers, body and messages go to an item of their own, one put before the
// completion's. It is read by [Store.FetchResult] alone, so that a duplicate costs the same whatever the result's size. Its id begins with r,
// where a record's begins with a digit, and holds the owner's token; the record holds that id and a digest. Both have one expires_at. If the
// other item is missing, or is not the one that was written, what is fetched is marked Unavailable. Where the pointer to it would save no
// unit, as with very long keys, a result stays inside. [Store.FindResult] finds what a worker had written that died before its completion.
// Results of answers, of a reconciler or an operator, have ids which it does not look at.
//
// # Records that need attention
//
// The index named [AttentionIndex] holds the keys of troubled records only: the attribute attention_shard exists in those alone. A
// write pays for the index when a record becomes troubled, when it ceases to be, and when its attention_at changes meanwhile. A scan of it
// costs nothing else and shows the ids and since when each needs attention, as [Store.List] does by sixteen queries:
//
//	aws dynamodb scan --table-name claimonce --index-name attention
//
// An id is length, tenant, length, operation and ID: "4:acme6:refundK1" is the key K1 of refund of acme. [dedupe.ParseStoreID] makes a key of
// it; [dedupe.Ledger.Load] of that key and operator.Resolve settle it. Records in progress whose worker and message are both gone are not in the index: [Store.List]
// finds them, which reads the whole table. Package reconcile does both.
//
// # Several ledgers on one table
//
// Whoever writes to a table, a consumer, a reconciler in a process of its own, or an operator's tool, is to have a ledger with the same Codec,
// Blobs, Sender and Window. A record remembers the Window of the ledger that claimed it, so that a shorter one no longer cuts it
// short. Of the rest it remembers nothing that would help: the ledger of an operator without the Codec stores an answer as plain text,
// which ledgers with the Codec refuse. One without Blobs leaves out what is larger than MaxResult
// and cannot give what is there, one without the Sender sends none.
//
// # Clock
//
// The store compares this machine's clock with the Date of each answer: see [Store.ClockSkew].
//
// # Permissions
//
// A worker needs dynamodb:GetItem and dynamodb:PutItem on the table, for transactions too; each write beside the record needs its own
// permission, for example dynamodb:UpdateItem or dynamodb:ConditionCheckItem. GroupCommit takes dynamodb:PartiQLInsert, dynamodb:PartiQLUpdate and
// dynamodb:BatchGetItem besides. A reconciler needs dynamodb:Query on the table's index and
// dynamodb:Scan on the table besides. With dynamodb:DescribeTable and dynamodb:DescribeTimeToLive the
// table is checked when a worker starts; [Setup] needs dynamodb:CreateTable, UpdateTable and UpdateTimeToLive besides.
package dynamo
