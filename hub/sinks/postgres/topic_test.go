package postgres

import (
	"fmt"
	"os"
	"regexp"
	"strings"

	"petiole/internal/nats/topic"
)

// testTopicOf checks that the manual's function undoes the mapping of all topics of three such pieces.
func testTopicOf(f fixture) {
	manual, err := os.ReadFile("../../../docs/reference/mqtt.md")
	must(f, err)
	function := regexp.MustCompile("(?s)```sql(.*?)```").FindSubmatch(manual)[1]
	pieces := []string{"", "/", ".", " ", "*", ">", "20", "2A", "é", "\t\n\f\r\x7f"}
	var pairs []string
	for i, n := 1, len(pieces); i < n*n*n; i++ {
		name := pieces[i%n] + pieces[i/n%n] + pieces[i/n/n]
		pairs = append(pairs, fmt.Sprintf("('%s', '%x')", topic.AppendSubject(nil, name), name))
	}
	f.sql("CREATE SCHEMA topics; SET search_path = topics;"+string(function)+
		"SELECT subject FROM (VALUES "+strings.Join(pairs, ",")+") AS t(subject, want) WHERE encode(convert_to(topic_of(subject), 'UTF8'), 'hex') <> want;"+
		"SELECT topic_of('plant-7.spBv1//0.Hall/201')", "plant-7/spBv1.0/Hall 1")
}
