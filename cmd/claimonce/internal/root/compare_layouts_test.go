package root_test

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// A layout is a statement of three completed refunds of 42.00, and of the refund u of 12.50, whose outcome is unknown.
// In its file, KEY-u stands for a downstream key, and VALUE for the cells that show what happened to u.
type layout struct {
	file, flags string
	paid        string   // a VALUE that proves the payment
	unpaid      []string // those that don't
}

// withRefunds creates a layout's records, and passes a function that makes a statement the standard input.
func withRefunds(t *testing.T, f func(t *testing.T, h *harness, load func(text, value string))) {
	t.Helper()
	withCLI(t, func(t *testing.T, h *harness) {
		time.Sleep(10 * time.Hour)
		var pairs []string
		for i, order := range []string{"a1", "a2", "a3"} {
			pairs = append(pairs, "KEY-"+order, h.labeledRefund(order, "4200", fmt.Sprint(8800000001+i), nil))
		}
		keys := strings.NewReplacer(append(pairs, "KEY-u", h.labeledRefund("u", "1250", "", errReset))...)
		time.Sleep(3 * day)
		f(t, h, func(text, value string) { h.input = strings.Replace(keys.Replace(text), "VALUE", value, 1) })
	})
}

func (h *harness) labeledRefund(order, cents, id string, err error) (stepKey string) {
	key := dedupe.Key{Operation: "refund", ID: order}
	_, _ = dedupe.Do(h.t.Context(), h.dedupeClient(dedupe.Config{}), key, []byte(`{}`), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return id, err })
		}, dedupe.Labels(map[string]string{"cents": cents}))
	return store.Record{Key: key}.DownstreamKey("pay", 0)
}

const applyToInput = "compare -o refund - --reason booked --yes" + twoDays + " "

// wantNothingRecorded fails the test if the command succeeds or changes a record.
func (h *harness) wantNothingRecorded(flags string) (output string) {
	h.t.Helper()
	before := h.snapshot()
	code, stdout, stderr := h.run(applyToInput + flags)
	if code == exitOK || h.snapshot() != before {
		h.t.Fatalf("%s: got exit %d, want a failure and no change:\n%s%s%s", flags, code, h.input, stdout, stderr)
	}
	return stdout + stderr
}

func (l layout) check(t *testing.T) {
	t.Helper()
	text, final := readFile(t, l.file), regexp.MustCompile(`--final (\S+)=(\S+)`)
	withRefunds(t, func(t *testing.T, h *harness, load func(text, value string)) {
		for _, value := range l.unpaid {
			load(text, value)
			h.wantNothingRecorded(l.flags)
			h.wantNothingRecorded(final.ReplaceAllString(l.flags, "--paid $1=$2"))
			h.wantNothingRecorded(final.ReplaceAllString(l.flags, "--final $1=*"))
			h.wantNothingRecorded(final.ReplaceAllString(l.flags, "$0 --paid $1=*"))
		}
		load(text, l.paid)
		wantTexts(t, h.exec(applyToInput+l.flags, exitOK), "recorded: 1")
		rec := h.wantState(dedupe.Key{Operation: "refund", ID: "u"}, store.StateRetryable)
		basetest.WantEqual(t, "the id", rec.Steps[0].ProviderID, "8800000009")
	})
}

const twoStatusesFlags = "--id source_id --paid Type=refund --ignore Type=fee --amount Amount=cents/100 " +
	"--final Status=accepted --final Settlement~Status=settled --paid Settlement~Status=open"

func layouts() []layout {
	return []layout{
		{
			"testdata/statements/french-debit-credit.csv",
			"--reference Référence --id N°~opération --final État=Exécuté --paid État=En~cours " +
				"--final Débit=positive --paid Crédit= --returned Crédit=positive " +
				"--amount Débit=cents/100 --ignore Libellé=PRLV~*",
			"Exécuté;12,50;",
			[]string{"En cours;12,50;", "Rejeté;12,50;", "Exécuté;;12,50", "Exécuté;0,35;"},
		},
		{
			"testdata/statements/spanish-gateway.csv",
			"--reference Referencia~externa --id Número~de~operación --final Resultado=Autorizada " +
				"--paid Resultado=En~trámite --amount Importe=cents/100 --ignore Tipo~de~operación=Venta",
			"Autorizada",
			[]string{"En trámite", "Denegada", "No autorizada", ""},
		},
		{
			"testdata/statements/polish-signed.csv",
			"--reference Tytuł --id Numer~transakcji --final Kwota=negative --returned Kwota=positive " +
				"--amount Kwota=cents/100 --ignore Tytuł=Opłata~*",
			"-12,50",
			[]string{"12,50", "+12,50", "0,00", "-1 250,00"},
		},
		{
			"testdata/statements/portuguese-marks.tsv",
			"--reference Descrição --id Identificador --final Situação=Concluído --paid Situação=Agendado " +
				"--final D/C=D --returned D/C=C --amount Valor=cents/100 --ignore Descrição=Tarifa~*",
			"Concluído\tD",
			[]string{"Agendado\tD", "Estornado\tD", "Concluído\tC"},
		},
		{
			"testdata/statements/chinese-wallet.csv",
			"--reference 商户退款单号 --id 退款单号 --final 退款状态=退款成功 --paid 退款状态=处理中 --amount 退款金额=cents/100",
			"退款成功",
			[]string{"处理中", "退款关闭", "退款异常"},
		},
		{
			"testdata/statements/two-statuses.csv", twoStatusesFlags,
			"settled,eur,12.50",
			[]string{"open,eur,12.50", "FAILED,eur,12.50", "settled,jpy,12.5", "settled,eur,-12.50"},
		},
	}
}

func TestCompareRecordsOnlyFinalPaymentsInAnyLanguage(t *testing.T) {
	for _, l := range layouts() {
		t.Run(l.file, l.check)
	}
}

func TestCompareSaysWhyAStatementProvesNothing(t *testing.T) {
	text := readFile(t, "testdata/statements/two-statuses.csv")
	withRefunds(t, func(t *testing.T, h *harness, load func(text, value string)) {
		load(text, "FAILED,eur,12.50")
		flags, _, _ := strings.Cut(twoStatusesFlags, " --final Settlement")
		wantTexts(t, h.wantNothingRecorded(flags), "settlement status=failed")
		load(text, "settled,jpy,12.5")
		wantTexts(t, h.wantNothingRecorded(twoStatusesFlags), "different numbers of decimals (see line 6")
		load(text, "settled,usd,12.50")
		wantTexts(t, h.wantNothingRecorded(twoStatusesFlags+" --paid Currency=*"), "list each value")

		const ids = "--final status=paid --amount amount=cents/100"
		const unknown = "id,source,reference,status,amount\ntxn_9,8800000009,KEY-u,paid,12.50\n"
		load(unknown+"txn_1,8800000001,KEY-a1,paid,42.00\n", "")
		wantTexts(t, h.wantNothingRecorded(ids+" --id-verified"), "the id column contradicts")
		load(unknown, "")
		wantTexts(t, h.wantNothingRecorded(ids), "add --id-verified")
		wantTexts(t, h.exec(applyToInput+ids+" --id source --id-verified", exitDiscrepancies), "recorded: 1")
	})
}

func TestOrdinaryNightlyComparisonSucceeds(t *testing.T) {
	text := readFile(t, "testdata/statements/two-statuses.csv") +
		"txn_7,7700000002,Rent 1/2000,transfer,sent,,eur,900\n"
	withRefunds(t, func(t *testing.T, h *harness, load func(text, value string)) {
		h.exec("erase a2 -o refund --reason ticket --yes", exitOK)
		load(text, "open,eur,12.50")
		const line = "compare -o refund -" + twoDays + " " + twoStatusesFlags
		wantTexts(t, h.exec(line, exitRejected), "type=transfer")
		wantTexts(t, h.exec(line+" --ignore reference=Rent~*", exitOK), "but 1 amount could not be checked")
	})
}

func TestCompareRecordsAPaymentWithoutAnAmountOnlyOnRequest(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.input = "id,reference,status,amount\nre_1," + h.refund("a", "", errReset) + ",paid,12.50\n"
		time.Sleep(3 * day)
		const flags = "--final status=paid --id-verified --amount amount=total"
		wantTexts(t, h.wantNothingRecorded(flags), "add --without-amount")
		wantTexts(t, h.exec(applyToInput+flags+" --without-amount", exitOK), "12.50", "recorded: 1")
	})
}

func TestAdviceForAnAmbiguousAmountWorks(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.input = "id,reference,status,amount\nre_1," + h.labeledRefund("a", "4200", "re_1", nil) + ",paid,4.200\n"
		time.Sleep(3 * day)
		const line = "compare -o refund - --paid status=paid" + twoDays + " --amount "
		wantTexts(t, h.exec(line+"amount=cents/1000", exitRejected), "NAME/. reads 4.200 as 4.2")
		h.exec(line+"amount/.=cents/1000", exitOK)
		h.exec(line+"amount/,=cents", exitOK)
		h.exec(line+"amount/.=cents", exitDiscrepancies)
	})
}
