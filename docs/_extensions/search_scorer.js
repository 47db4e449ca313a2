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
  score: ([page, title, , , score]) => {
    const bonus = { guide: 9, start: 2, operate: 2, internals: -2 };
    // Sphinx finds "retry" in "Retries" no better than in any text, so compare without the ending.
    const query = new URLSearchParams(location.search).get("q").toLowerCase();
    const position = title.toLowerCase().indexOf(query.replace(/(y|ies|s)$/, ""));
    const forTitle = position === 0 ? 6 : position > 0 ? 5 : 0;
    return score + (bonus[page.split("/")[0]] ?? 0) + forTitle;
  },
};
