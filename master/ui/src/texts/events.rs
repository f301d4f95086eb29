//! Texts of events.

texts! {
    event_deleted: "was deleted.", "삭제되었습니다.", "已删除。", "が削除されました。";
    event_deployed(user): "was deployed by {user}.", "{user}이(가) 배포했습니다.", "由 {user} 部署。", "を {user} がデプロイしました。";
    event_draining: "started draining.", "드레인을 시작했습니다.", "开始排空。", "のドレインを開始しました。";
    event_exit(node, reason): "failed on {node}: {reason}.", "{node}에서 실패했습니다: {reason}.", "在 {node} 上失败：{reason}。", "が {node} で失敗しました: {reason}。";
    event_finished: "finished deploying.", "배포가 완료되었습니다.", "部署完成。", "のデプロイが完了しました。";
    event_finished_with(count): "and {count} more finished deploying.", "외 {count}개의 배포가 완료되었습니다.", "及另外 {count} 个应用部署完成。", "ほか {count} 件のデプロイが完了しました。";
    event_healthy(node): "passes its health check again on {node}.", "{node}에서 헬스 체크를 다시 통과했습니다.", "在 {node} 上重新通过健康检查。", "が {node} でヘルスチェックに再び成功しました。";
    event_joined: "joined the cluster.", "클러스터에 참여했습니다.", "已加入集群。", "がクラスターに参加しました。";
    event_node_removed: "was removed from the cluster.", "클러스터에서 제거되었습니다.", "已从集群中移除。", "がクラスターから削除されました。";
    event_offline: "stopped responding and was marked offline.", "응답하지 않아 오프라인으로 표시되었습니다.", "停止响应，已标记为离线。", "が応答しなくなり、オフラインになりました。";
    event_online: "is back online.", "다시 온라인 상태가 되었습니다.", "已恢复在线。", "がオンラインに戻りました。";
    event_promoted(user): "was promoted by {user}.", "{user}이(가) 승격했습니다.", "由 {user} 提升。", "を {user} が昇格しました。";
    event_rolled_back(user): "was rolled back by {user}.", "{user}이(가) 롤백했습니다.", "由 {user} 回滚。", "を {user} がロールバックしました。";
    event_run_failed(reason): "failed: {reason}.", "실패했습니다: {reason}.", "失败：{reason}。", "が失敗しました: {reason}。";
    event_run_stopped: "was stopped.", "중지되었습니다.", "已停止。", "が停止されました。";
    event_run_succeeded(time): "completed in {time}.", "{time} 만에 완료되었습니다.", "已完成，用时 {time}。", "が {time}で完了しました。";
    event_run_unknown: "ended without a known result.", "결과를 알 수 없이 종료되었습니다.", "已结束，结果未知。", "が結果不明のまま終了しました。";
    event_scaled(before, after, reason): "was autoscaled from {before} to {after} ({reason}).", "{before}개에서 {after}개로 자동 확장되었습니다({reason}).", "已从 {before} 个自动伸缩到 {after} 个（{reason}）。", "が {before} から {after} にオートスケールされました ({reason})。";
    event_stopped(count, user): "had {count} of its instances stopped by {user}.", "{user}이(가) 인스턴스 {count}개를 중지했습니다.", "的 {count} 个实例被 {user} 停止。", "のインスタンス {count} 個を {user} が停止しました。";
    event_timed_out: "did not become healthy in time and was rolled back.", "제한 시간 안에 정상이 되지 않아 롤백되었습니다.", "未能按时达到健康状态，已回滚。", "が時間内に正常にならず、ロールバックされました。";
    event_undrained: "accepts tasks again.", "다시 태스크를 받습니다.", "已恢复调度。", "へのスケジュールを再開しました。";
    event_unhealthy(node): "failed its health check on {node}.", "{node}에서 헬스 체크에 실패했습니다.", "在 {node} 上未通过健康检查。", "が {node} でヘルスチェックに失敗しました。";
    events_hint: "Deployments, failures, job runs and changes of nodes, newest first", "배포, 실패, 작업 실행, 노드 변경(최신순)", "部署、故障、作业运行和节点变更，最新的在前", "デプロイ、障害、ジョブの実行、ノードの変化 (新しい順)";
    local_user: "local user", "로컬 사용자", "本地用户", "ローカルユーザー";
    no_events: "No events yet", "아직 이벤트가 없습니다", "还没有事件", "イベントはまだありません";
    search_events: "App, job or node", "앱, 작업 또는 노드", "应用、作业或节点", "アプリ、ジョブ、ノード";
}
