package loglimit

import (
	"testing"
	"time"
)

// A failure is logged when it begins and once an hour, not for each new text.
func TestLimiter(t *testing.T) {
	now := time.Now()
	told := 0
	tr := Limiter{}
	for i := range 3 * 3600 {
		if tr.Allow("away", now.Add(time.Duration(i)*time.Second)) {
			told++
		}
	}
	if told != 3 {
		t.Errorf("told %d times in three hours", told)
	}
	if !tr.Allow("certificate", now) {
		t.Error("a new kind of trouble is not told")
	}
}
