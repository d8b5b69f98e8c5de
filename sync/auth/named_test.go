package auth

import (
	"testing"

	"petiole/internal/fleet/plan"
)

func TestPlanNamesAnExportThatAWildcardCovers(t *testing.T) {
	id := &Identity{}
	id.grant.Store((&Invited{Streams: []string{"*", "LOGS"}, Exports: []plan.Export{{To: "SALES"}}}).grant())
	for stream, want := range map[string]bool{"LOGS": true, "SALES": true, "OTHER": false} {
		if id.NamesExport(stream) != want {
			t.Errorf("%s: want %v", stream, want)
		}
	}
}

func TestJWTNamesAnImport(t *testing.T) {
	for allowed, want := range map[string]bool{
		">": false, "$JS.API.CONSUMER.CREATE.*.import": false, "$JS.API.CONSUMER.CREATE.JOBS2.>": false,
		"$JS.API.CONSUMER.CREATE.JOBS.>": true, plan.ReadSubject("JOBS", "jobs.*"): true,
	} {
		id := &Identity{}
		id.setRights(&plan.Rights{ReadByPublish: true, Publish: plan.Permission{Allow: []string{allowed}}})
		if id.NamesImport("JOBS") != want {
			t.Errorf("%s: want %v", allowed, want)
		}
	}
}
