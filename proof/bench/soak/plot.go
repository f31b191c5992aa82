package soak

import (
	"bytes"
	"fmt"
	"slices"
)

const (
	panelWidth, panelHeight = 760, 150
	left, gap               = 60, 40
)

// plot draws a panel for each measure, from zero, since a scale that begins higher makes noise look like growth.
func (r Result) plot() []byte {
	measures := r.Measures()
	width, height := left+panelWidth+40, (panelHeight+gap)*len(measures)+30
	var b bytes.Buffer
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %d %d" `+
		`font-family="sans-serif" font-size="12" role="img">`+"\n",
		width, height, width, height)
	b.WriteString(
		"<title>Memory and goroutines of the worker</title>\n<rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n")
	for i, m := range measures {
		r.panel(&b, m, gap+i*(panelHeight+gap))
	}
	end := r.Samples[len(r.Samples)-1].After.Minutes()
	for i := range 7 {
		fmt.Fprintf(&b, "<text x=\"%d\" y=\"%d\" text-anchor=\"middle\" fill=\"#222\">%.1f min</text>\n",
			left+i*panelWidth/6, height-14, end*float64(i)/6)
	}
	b.WriteString("</svg>\n")
	return b.Bytes()
}

func (r Result) panel(b *bytes.Buffer, m Measure, top int) {
	most, end := slices.Max(m.Samples), r.Samples[len(r.Samples)-1].After
	x := func(i int) float64 { return left + panelWidth*r.Samples[i].After.Seconds()/end.Seconds() }
	y := func(v float64) float64 { return float64(top) + panelHeight*(1-v/(1.1*most)) }
	fmt.Fprintf(b, "<text x=\"%d\" y=\"%d\" font-weight=\"bold\" fill=\"#222\">%s</text>\n", left, top-8, m.Name)
	for _, v := range []float64{0, most / 2, most} {
		fmt.Fprintf(b, "<path d=\"M%d %.1fh%d\" stroke=\"#ddd\"/>\n", left, y(v), panelWidth)
		fmt.Fprintf(b, "<text x=\"%d\" y=\"%.1f\" text-anchor=\"end\" fill=\"#222\">%.3g %s</text>\n",
			left-4, y(v)+4, v, m.Unit)
	}
	b.WriteString("<path fill=\"none\" stroke=\"#1f77b4\" d=\"")
	for i, v := range m.Samples {
		fmt.Fprintf(b, "%c%.1f %.1f", "ML"[min(i, 1)], x(i), y(v))
	}
	b.WriteString("\"/>\n")
	from, half := int(warmUp*float64(len(m.Samples))), m.Trend.Growth/2
	fmt.Fprintf(b, "<path stroke=\"#d62728\" stroke-dasharray=\"6 4\" d=\"M%.1f %.1fL%.1f %.1f\"/>\n",
		x(from), y(m.Trend.Level-half), x(len(m.Samples)-1), y(m.Trend.Level+half))
}
