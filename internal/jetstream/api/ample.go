package api

import "time"

// A limit is ample if an export may pause for a minute, or for half a megabyte, without losing a message to it.
const (
	ampleBytes = 4 << 20
	ampleMsgs  = 100_000
	ampleAge   = time.Hour
)

// Small reports whether the stream has room for only a short backlog.
func (c *StreamConfig) Small() bool {
	return c.MaxMsgs > 0 && c.MaxMsgs < ampleMsgs || c.MaxBytes > 0 && c.MaxBytes < ampleBytes
}

// Replaces reports whether newer messages or their own TTL may remove messages before the stream is full.
func (c *StreamConfig) Replaces() bool { return c.MaxMsgsPer > 0 || c.AllowRollup || c.AllowMsgTTL }

// KeepsLong reports whether a new message is safe in the stream for a while, also through a crash.
func (c *StreamConfig) KeepsLong() bool {
	expiresSoon := c.MaxAge > 0 && c.MaxAge < ampleAge
	return c.Storage != MemoryStorage && !c.Small() && !c.Replaces() && !expiresSoon
}
