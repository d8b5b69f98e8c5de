package regions

import (
	"os"
	"strings"
	"testing"
	"time"
)

func TestReadersThatTheStreamsClusterLacks(t *testing.T) {
	run(t, 1, func(w *world) {
		reload := func(r *region) {
			settings := strings.Replace(w.settings(r), "stream: SALES", "stream: SALES, name: books", 1)
			r.Configure(strings.Replace(settings, w.archive, w.archive+"/books", 1)+`deliver: [{ stream: SALES, subjects: ["pos.>"] }]`, "")
			w.Must("reload", r.Reload())
		}
		alarms := func() any {
			st, _ := w.south.Status()
			return st.Conditions.Failing()
		}
		w.Must("create the directory", os.Mkdir(w.archive+"/books", 0o700))
		reload(w.south)
		time.Sleep(time.Minute)
		w.shows("the sink's alarm", "sink books writes nothing, because stream SALES lives in cluster north", alarms)
		w.shows("the delivery's alarm", "add it to `deliver` there", alarms)
		reload(w.north)
		w.wantWell()
	})
}
