package fleet

import (
	"testing"
	"time"
)

func TestCrashesNeedAttention(t *testing.T) {
	now := time.Now()
	for crashes, want := range map[Crashes]bool{{"2", now, 1}: true, {"2", now.Add(-25 * time.Hour), 1}: false, {"1", now, 1}: false} {
		r := Report{Time: now, Edges: []Edge{{Name: "a", Online: true, Version: "2", Crashes: &crashes}}}
		if r.Judge(); r.Edges[0].Act != want {
			t.Errorf("%+v: %+v", crashes, r.Edges[0].Verdict)
		}
	}
}
