-- The audit trail of claimonce. Copy this file into your migrations, or run "claimonce table create --postgres URL".
CREATE TABLE IF NOT EXISTS claimonce_audit (
    time     timestamptz,
    id       text,
    key_hash text NOT NULL,
    event    text NOT NULL,
    operator text,
    outcome  text, -- completed, failed, retryable or unknown, if the operation became so with this entry
    entry    json NOT NULL, -- the whole entry; jsonb would refuse a reason that holds \u0000
    PRIMARY KEY (time, id)
);

CREATE INDEX IF NOT EXISTS claimonce_audit_history ON claimonce_audit (key_hash);
CREATE INDEX IF NOT EXISTS claimonce_audit_outcomes ON claimonce_audit (time, id COLLATE "C")
    WHERE outcome IS NOT NULL;
CREATE INDEX IF NOT EXISTS claimonce_audit_decisions ON claimonce_audit (time) WHERE operator IS NOT NULL;
CREATE INDEX IF NOT EXISTS claimonce_audit_dropped ON claimonce_audit (time) WHERE event = 'dropped';
