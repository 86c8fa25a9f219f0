package harness

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// Chapter holds the `sh` blocks under each heading of one chapter of a page. Blocks before the first subheading are
// under the chapter's own heading.
type Chapter map[string][]string

var shellBlock = regexp.MustCompile("(?s)```sh\n(.*?)\n```")

// Chapters reads the commands of a page in docs/, by the heading of each chapter.
func Chapters(page string) map[string]Chapter {
	chapters := map[string]Chapter{}
	text := string(Must(os.ReadFile(filepath.Join(Root(), "docs", page))))
	for _, text := range strings.Split(text, "\n## ")[1:] {
		chapter := Chapter{}
		for section := range strings.SplitSeq(text, "\n### ") {
			heading, _, _ := strings.Cut(section, "\n")
			for _, block := range shellBlock.FindAllStringSubmatch(section, -1) {
				chapter[heading] = append(chapter[heading], block[1])
			}
		}
		title, _, _ := strings.Cut(text, "\n")
		chapters[title] = chapter
	}
	return chapters
}
