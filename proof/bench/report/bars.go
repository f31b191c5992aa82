package report

import (
	"bytes"
	"fmt"
	"html"
	"strings"

	"github.com/claimonce/claimonce/proof/bench/contest"
)

const (
	rowHeight  = 28
	labelWidth = 250
	barWidth   = 440
)

// bars draws CPU a message, a thin line from the least to the most of the rounds.
func bars(title string, figures []contest.Figures) []byte {
	most := 0.0
	for _, f := range figures {
		most = max(most, f.CPUMax)
	}
	width, height := labelWidth+barWidth+80, 44+rowHeight*len(figures)
	var b bytes.Buffer
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %d %d" `+
		`font-family="sans-serif" font-size="13" role="img">`+"\n",
		width, height, width, height)
	fmt.Fprintf(&b, "<title>%s</title>\n<rect width=\"100%%\" height=\"100%%\" fill=\"#fff\"/>\n",
		html.EscapeString(title))
	fmt.Fprintf(&b, "<text x=\"10\" y=\"22\" font-weight=\"bold\" fill=\"#222\">%s</text>\n", html.EscapeString(title))
	for i, f := range figures {
		y, scale := 36+rowHeight*i, barWidth/most
		colour := "#9aa5b1"
		if strings.HasPrefix(f.Name, "claimonce") {
			colour = "#1f77b4"
		}
		fmt.Fprintf(&b, "<text x=\"%d\" y=\"%d\" text-anchor=\"end\" fill=\"#222\">%s</text>\n",
			labelWidth-8, y+15, html.EscapeString(f.Name))
		fmt.Fprintf(&b, "<rect x=\"%d\" y=\"%d\" width=\"%.1f\" height=\"20\" fill=\"%s\"/>\n",
			labelWidth, y, f.CPU*scale, colour)
		fmt.Fprintf(&b, "<path d=\"M%.1f %dH%.1f\" stroke=\"#222\"/>\n",
			labelWidth+f.CPUMin*scale, y+10, labelWidth+f.CPUMax*scale)
		fmt.Fprintf(&b, "<text x=\"%.1f\" y=\"%d\" fill=\"#222\">%.1f</text>\n",
			labelWidth+f.CPUMax*scale+6, y+15, f.CPU)
	}
	b.WriteString("</svg>\n")
	return b.Bytes()
}
