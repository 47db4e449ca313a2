// Sphinx's weights, and a bonus that puts the guides before the reference and the internals.
var Scorer = {
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: { 0: 15, 1: 5, 2: -5 },
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
  score: ([page, , , , score]) => {
    const bonus = { guide: 9, start: 2, operate: 2, internals: -2 };
    return score + (bonus[page.split("/")[0]] ?? 0);
  },
};
